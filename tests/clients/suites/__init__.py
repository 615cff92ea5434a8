"""One module per client; importing a module registers its tests."""
from suites import (  # noqa: F401
    admin_edges, aiokafka, apply, apply_second_day, backup, backup_damage, compatibility, confluent, confluent_groups, connect_guide, consumer_protocol, group_acls, http_events, java_compaction,
    java_configs, java_console, java_groups, java_logs, java_tools, java_transcripts, kafka_go, kafka_python, kafka_python_groups, kafka_python_own, kafkajs,
    kcat, keycloak, late_commit, migration, migration_clients, migration_guide, migration_sources,
    mirror_maker, old_sarama, on_call, on_call_noise, producer_expiry, recreated_topics, registry, registry_moves, sarama, sasl_transcripts,
    providers, security, share_groups, share_order, share_retry, single_sign_on, stalled_consumers, streams_groups,
    table_faults, tables, telemetry, testing_packages, tiering, tiering_faults, transaction_misuse, transaction_tool, transactions,
    undo, validation)
