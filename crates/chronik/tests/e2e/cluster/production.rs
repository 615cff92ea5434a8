//! A cluster from `chronik cluster init`, its later operation, and the mistakes that would leave it open.
//!
//! `tests/deploy/test_production.py` runs `docs/production.md` itself, with `node install` and systemd.

use super::page::{OWN_LOOPBACK_NETWORK, run};
use crate::filesystem::skip;

/// Defines `fails`, which requires a command to fail, and the script `restart HOST`, which (re)starts a generated node.
const HELPERS: &str = r#"
fails() { if "$@"; then echo "unexpected success: $*"; exit 1; else echo "[exit $?]"; fi; }
cat >restart <<'END'
#!/bin/sh
if [ -e "$1.pid" ] && kill $(cat "$1.pid"); then while kill -0 $(cat "$1.pid"); do sleep 0.05; done; fi 2>/dev/null
(cd / && exec chronik start --config "$OLDPWD/prod/$1/chronik.toml") >>"$1.log" 2>&1 &
echo $! >"$1.pid"
END
chmod +x restart
"#;

/// Runs a script, and checks that its output has these texts in this order.
pub(super) fn check(script: &str, expected: &[&str]) {
    let printed = run(format!("{OWN_LOOPBACK_NETWORK}{HELPERS}{script}"));
    let lines = printed.lines().filter(|line| !line.starts_with('+'));
    let output = lines.collect::<Vec<_>>().join("\n") + "\n";
    let mut rest = output.as_str();
    for text in expected {
        let found = rest.split_once(text);
        rest = found
            .unwrap_or_else(|| panic!("{text:?} is missing or too early in:\n{printed}"))
            .1;
    }
}

#[test]
fn a_generated_cluster_is_secure_and_a_node_that_lets_everyone_in_is_a_problem() {
    let script = r#"
chronik cluster init --dir prod $net.1 $net.2 $net.3 --racks a,b,c
fails grep -rlF -e "$(cat prod/admin.password)" -e "$(sed -n 3p prod/ca-key.pem)" prod/$net.*
for host in $net.1 $net.2 $net.3; do ./restart $host; done
chronik cluster status --wait-healthy 60s --nodes 3
chronik security check
chronik topic create orders
chronik user create shop --producer --consumer --topic orders --group shop --print java >shop.properties
test $(stat -c %a shop.properties) = 600
grep -q "^schema.registry.url=https://$net" shop.properties
echo '"string"' | chronik schema register orders-value -
chronik schema list --command-config shop.properties
echo first | chronik produce orders --command-config shop.properties
fails chronik topic delete orders --command-config shop.properties
echo allow.everyone.if.no.acl.found = true >>prod/$net.2/chronik.toml
fails chronik cluster rolling-restart --nodes 2 --timeout 5s -- ./restart {host}
fails chronik cluster status
fails chronik security check
chronik cluster status --command-config shop.properties 2>&1 | fails grep allow.everyone
"#;
    check(
        script,
        &[
            ": healthy\n",
            "\nno findings\n",
            "created user shop with 5 ACLs",
            "\norders-value",
            "not authorized",
            "stopped at node 2: waited 5 s until the node is back: clients can bypass",
            "NOT healthy",
            "allow.everyone.if.no.acl.found is true on node 2 but false on nodes 1, 3",
            "\nsecurity_settings_differ (nodes",
        ],
    );
}

#[test]
fn generated_names_and_variables_work_as_given_and_no_secret_is_exposed() {
    let script = r#"
umask 022
fails chronik cluster init --dir other kafka-1,kafka_1
echo 'AZURE_STORAGE_CONNECTION_STRING=AccountName=a;AccountKey=b$c==' >bucket.env
chronik cluster init --dir prod localhost. --environment bucket.env
chronik cluster init --dir prod localhost --environment bucket.env
(. prod/localhost/environment && echo "[$AZURE_STORAGE_CONNECTION_STRING]")
fails chronik cluster init --dir prod localhost,kafka.example
rm prod/localhost/node.pem
chronik cluster init --dir prod localhost,kafka.example
chronik cluster init --dir prod localhost,kafka.example
fails chronik cluster init --dir other localhost --backup s3://data --tables s3://data/lake
chronik cluster init --dir lake localhost --tables s3://lake --instance-credentials
grep table.url lake/localhost/chronik.toml
fails chronik cluster init --dir lake localhost --tables s3://another
fails chronik start --dev --set listener.name.a.ssl.key.password=hidden
printf 'log.dirs=/var/lib/a\ndelegation.token.secret.key=hidden\n' >server.properties
chronik config import server.properties >chronik.toml
echo "mode $(stat -c %a chronik.toml)"
"#;
    check(
        script,
        &[
            "Java's TLS refuses a host name with an underscore",
            "https://localhost:9080/",
            "nothing was changed",
            "[AccountName=a;AccountKey=b$c==]",
            "does not name kafka.example",
            "Wrote the cluster",
            "nothing was changed",
            "overlap",
            "chronik.table.url = \"s3://lake",
            "has another chronik.table.url",
            "the variable CHRONIK_LISTENER_NAME_A_SSL_KEY_PASSWORD",
            "mode 600",
        ],
    );
}

#[test]
fn a_host_is_added_certificates_are_renewed_and_a_failed_rolling_restart_continues() {
    let script = r#"
chronik cluster init --dir prod $net.1 $net.2 $net.3
for host in $net.1 $net.2 $net.3; do ./restart $host; done
chronik cluster status --wait-healthy 60s --nodes 3
chronik verify --duration 1h --rate 20 --producers 1 --groups 1 --consumers 1 2>verify.log & load=$!
until grep -q '(+[1-9]' verify.log; do sleep 0.2; done
chronik cluster add-host --dir prod $net.4
./restart $net.4
chronik cluster status --wait-healthy 60s --nodes 4
chronik tls renew --dir prod --days 100
until [ $(grep -l tls_reloaded $net.?.log | wc -l) = 4 ]; do sleep 0.2; done
fails chronik cluster rolling-restart --nodes 3 --timeout 1s -- true
fails chronik cluster rolling-restart --nodes 3 -- sh -c 'kill $(cat "$NODE_HOST.pid"); sleep 2; exit 3'
chronik cluster rolling-restart --upgrade -- ./restart {host}
chronik cluster status | fails grep maintenance
chronik security check
kill $load && wait $load
"#;
    check(
        script,
        &[
            "for node 4",
            "Renewed 4 certificates",
            "the node's old process still runs. Correct that, then repeat the command with --nodes 3",
            "sh has failed (exit status: 3)",
            "node 3 (1 of 4)",
            "restarted 4 nodes; chronik.version stays",
            "\nno findings\n",
            " acknowledged, 0 rejected, 0 with unknown outcome",
            "passed: no anomaly",
        ],
    );
}

#[test]
fn a_repeated_init_keeps_every_key_and_refuses_what_it_would_ignore() {
    let script = r#"
chronik cluster init --dir prod a b c d e --racks x,x,y,y,z --backup s3://backups/chronik
sha256sum prod/*.* prod/*/* >sums
chronik cluster init --dir prod a b c d e
rm prod/e/chronik.toml prod/d/cluster.secret
chronik cluster init --dir prod a b c d e --racks x,x,y,y,z --backup s3://backups/chronik
sha256sum --check --quiet sums
fails chronik cluster init --dir prod a b c
fails chronik cluster init --dir prod a b c d e --alerts https://alerts.example/hook
CHRONIK_ALERTS_URL=https://alerts.example/hook fails chronik cluster init --dir prod a b c d e
fails chronik cluster add-host --dir prod f
fails chronik cluster init --dir other/prod a
fails chronik cluster init --dir other a:1
sha256sum --check --quiet sums
test ! -e other
chronik config check prod/e/chronik.toml
chronik cluster init --dir one fd00::1
chronik config check one/fd00__1/chronik.toml
"#;
    check(
        script,
        &[
            "the nodes have no credentials for s3://",
            "is complete already",
            "`chronik cluster add-host` adds a host",
            "put it into the variable CHRONIK_ALERTS_URL",
            "has another chronik.alerts.url",
            "pass --rack RACK",
            "the profile prod exists",
            "forms a cluster of 5 voters",
            "chronik profile use one",
            "advertised as [fd00::1]:",
        ],
    );
}

#[test]
fn no_placeholder_becomes_a_secret_and_a_cluster_that_has_one_reports_it() {
    let script = r#"
node="--data-dir data --listen SASL_PLAINTEXT://127.0.0.1:9092,127.0.0.1:9093 --http 127.0.0.1:9080"
export CHRONIK_BOOTSTRAP=127.0.0.1:9093
(umask 077; echo 'chronik.admin.password = "${ADMIN_PASSWORD}"' >node.toml)
fails chronik config check node.toml $node
fails chronik start --config node.toml $node
test ! -e data
chronik start $node 2>node.log & chronik cluster status --wait-healthy 60s
CHRONIK_NEW_PASSWORD='${APP_PASSWORD}' fails chronik user create app
kill $! && wait
chronik start --config node.toml $node --set super.users=User:ANONYMOUS 2>node.log & chronik cluster status --wait-healthy 60s
chronik user list
"#;
    let refusal = "chronik.admin.password is an unexpanded placeholder";
    check(
        script,
        &[
            refusal,
            "[exit 2]",
            refusal,
            "[exit 2]",
            "nothing was changed",
            refusal,
            "[placeholder_secret]",
            "no users",
        ],
    );
}

#[test]
fn config_check_finds_a_missing_admin_and_a_key_that_the_service_cannot_read() {
    if !rustix::process::geteuid().is_root() {
        return skip("config_check_as_the_service_user", "it needs root");
    }
    let script = r#"
dir=$(mktemp -d) && trap 'rm -r $dir' EXIT && chmod 755 $dir
chronik cluster init --dir $dir kafka-1
chmod 755 $dir/kafka-1 && chmod 644 $dir/kafka-1/* && chmod 600 $dir/kafka-1/node.pem
file=$dir/kafka-1/chronik.toml
install -d -o nobody $dir/kafka-1/data
fails chronik config check $file
chown nobody $dir/kafka-1/node.pem
touch $dir/kafka-1/data/left-by-root
fails chronik config check $file
rm $dir/kafka-1/data/left-by-root
chronik config check $file
sed -i /^chronik.admin/d $file
fails chronik config check $file
"#;
    check(
        script,
        &[
            "the service's user nobody cannot read",
            "node.pem",
            "cannot write to",
            "left-by-root",
            "The user nobody can read its files",
            "a new cluster has no user",
            "[exit 2]",
        ],
    );
}

#[test]
fn the_advice_for_a_recreated_topic_brings_back_the_old_and_the_newer_records() {
    let script = r#"
export CHRONIK_BOOTSTRAP=127.0.0.1:9092
chronik start --data-dir data --listen 127.0.0.1:9092 --http 127.0.0.1:9080 \
    --set chronik.remote.url=file://$PWD/backup 2>node.log &
chronik cluster status --wait-healthy 60s
chronik topic create orders --partitions 6
printf 'a:old\nb:old\n' | chronik produce orders -K :
chronik topic delete orders --permanently --yes
printf 'a:new\nb:new\n' | chronik produce orders -K :
chronik cluster status
fails chronik backup restore orders >advice 2>&1
cat advice
grep '^  chronik ' advice | sh -e
chronik consume orders --from-beginning -f '%p %k %v\n' | sort -s -n
"#;
    check(
        script,
        &[
            "run `chronik backup restore orders --bootstrap 127.0.0.1:",
            "created it again with 1 partition instead of 6",
            "[topic_recreated]",
            "topic orders was deleted and then created again",
            "\n2 b old\n2 b new\n4 a old\n4 a new\n",
        ],
    );
}
