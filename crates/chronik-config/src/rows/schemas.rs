//! Schema validation.

use super::*;

const STRATEGIES: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy|\
    io.confluent.kafka.serializers.subject.RecordNameStrategy|\
    io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";

rows! {
    Topic REGISTRY_OWNED = "chronik.registry.owned": bool = boolean().default("false").listed(Internal),
        "Whether the built-in schema registry owns the topic, so that clients can only read it. Only for _schemas, \
         and listed only where it is set.";
    Topic SCHEMA_PAYLOAD_VALIDATION = "chronik.schema.payload.validation":
        bool = boolean().default("false").listed(Feature),
        "Whether a key or value whose schema id is validated must also conform to that schema. Listed only where it \
         is set.";
    Topic CONFLUENT_KEY_SCHEMA_VALIDATION = "confluent.key.schema.validation":
        bool = boolean().default("false").listed(Feature),
        "Whether the key of a produced record must have the id of a schema of its subject in the built-in schema \
         registry. Listed only where it is set.";
    Topic CONFLUENT_KEY_SUBJECT_NAME_STRATEGY = "confluent.key.subject.name.strategy":
        String = choice(STRATEGIES).default("io.confluent.kafka.serializers.subject.TopicNameStrategy").listed(Feature),
        "How validation derives the subject of a key: TopicNameStrategy, RecordNameStrategy or \
         TopicRecordNameStrategy, with the package of the default. Listed only where it is set.";
    Topic CONFLUENT_SCHEMA_VALIDATION_CONTEXT_NAME = "confluent.schema.validation.context.name":
        String = text().default("default").listed(Feature),
        "The context of the schema registry that has the subjects for validation, such as .eu. Listed only where it \
         is set.";
    Topic CONFLUENT_VALUE_SCHEMA_VALIDATION = "confluent.value.schema.validation":
        bool = boolean().default("false").listed(Feature),
        "Whether the value of a produced record must have the id of a schema of its subject in the built-in schema \
         registry. Listed only where it is set.";
    Topic CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY = "confluent.value.subject.name.strategy":
        String = choice(STRATEGIES).default("io.confluent.kafka.serializers.subject.TopicNameStrategy").listed(Feature),
        "How validation derives the subject of a value: TopicNameStrategy, RecordNameStrategy or \
         TopicRecordNameStrategy, with the package of the default. Listed only where it is set.";
}
