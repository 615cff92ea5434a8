//! A cluster keeps its ACLs, logins and TLS whatever one node's file says (I26), and a new cluster infers them.

use super::page::with_fixed_ports;
use super::production::check;

/// Defines `settled HOST`, which waits until a restarted node is ready or has ended, and fails in the second case.
const SETTLED: &str = r#"
settled() {
    for _ in $(seq 600); do
        grep -q 'event="ready"' $1.log && return 0
        grep -q '^chronik: \|event="ending"' $1.log && return 1
        sleep 0.1
    done
    cat $1.log; exit 1
}
again() { rm -f $1.log; ./restart $1; settled $1; }
"#;

#[test]
fn no_line_that_is_removed_from_one_generated_node_gives_a_client_a_right_or_ends_encryption() {
    let script = r#"
chronik cluster init --dir prod $net.1 $net.2 $net.3
for host in $net.1 $net.2 $net.3; do ./restart $host; done
chronik cluster status --wait-healthy 60s --nodes 3
chronik topic create payments
chronik user create shop --producer --topic orders --print java --output shop.properties
chronik acl add --principal 'User:*' --operation describe --topic payments
# Without the admin's line, a node does not treat the admin as a super user.
chronik acl add --principal User:admin --operation describe --operation describe-configs --cluster
host=$net.2 && file=prod/$net.2/chronik.toml && cp $file whole.toml
login=admin:$(cat prod/admin.password)
# The node runs in /, where it must not create its default data directory.
sed -i "s|cd / |cd $PWD/elsewhere |" restart && mkdir elsewhere
grep -v '^#' whole.toml | grep . >lines
while read -r line; do
    grep -vxF "$line" whole.toml >$file
    name=${line%% =*}
    case $name in
        # Such a node cannot connect to the others, so it never becomes ready.
        chronik.cluster.secret.file | ssl.truststore.location)
            rm $host.log; ./restart $host; until grep -q peer_refused $host.log; do sleep 0.1; done;;
        # A node without data asks the others for the protections. It must not try plaintext when they are slow.
        log.dirs)
            others=$(cat $net.1.pid $net.3.pid) && kill -STOP $others
            (sleep 4 && kill -CONT $others) & again $host;;
        # The default address may belong to another test.
        chronik.http.listener) echo "chronik.http.listener = \"\"" >>$file; again $host;;
        *) again $host || { echo "without $name: does not start"; continue; };;
    esac
    echo "without $name: runs"
    fails chronik topic delete payments --command-config shop.properties -b $host:9092 </dev/null
    fails chronik topic list --profile prod -b $host:9092 --security-protocol SSL </dev/null
    fails chronik topic list --profile prod -b $host:9092 --security-protocol SASL_PLAINTEXT </dev/null
    for url in $host:9080/metrics $host:9080/api/v1/topics $host:8081/subjects; do
        fails curl -fs -m 5 --user $login http://$url
        fails curl -fs -m 5 --cacert prod/ca.pem https://$url
    done
    fails grep 'plaintext' $net.1.log $net.3.log
    if grep -q 'event="ready"' $host.log; then
        chronik security check --json </dev/null >report.json || true
        grep -q '"kind":"internal"' report.json
        fails grep -o '"tls":false' report.json
    fi
done <lines
cp whole.toml $file && again $host
chronik cluster status --wait-healthy 60s --nodes 3
chronik topic describe payments
chronik security check
"#;
    let script = with_fixed_ports(script);
    check(
        &format!("{SETTLED}{script}"),
        &[
            "without listeners: does not start",
            "without ssl.keystore.location: does not start",
            "without authorizer.class.name: runs",
            "not authorized",
            "without chronik.internal.tls: runs",
            "without chronik.http.tls: runs",
            "required of every node: acls, logins, client-tls, internal-tls, http-tls\n",
            "no findings\n",
        ],
    );
}

/// Three nodes that have an admin and TLS for clients, and no other security setting.
const INFERRING: &str = r#"
chronik tls init --dir pki --host $net.1,$net.2,$net.3
(umask 077; echo the-password-of-the-admin >password)
for id in 1 2 3; do
    mkdir -p prod/$net.$id
    cat >prod/$net.$id/chronik.toml <<END
node.id = $id
log.dirs = "$PWD/data$id"
listeners = "SASL_SSL://$net.$id:9092"
chronik.http.listener = "$net.$id:9080"
chronik.voters = "1@$net.1:9192,2@$net.2:9192,3@$net.3:9192"
chronik.cluster.secret.file = "$PWD/password"
chronik.admin.password.file = "$PWD/password"
listener.name.sasl_ssl.ssl.keystore.location = "$PWD/pki/node-$net.1.pem"
listener.name.sasl_ssl.ssl.truststore.location = "$PWD/pki/ca.pem"
END
done
chronik profile set admin --use --bootstrap $net.1:9092,$net.2:9092 --tls-ca pki/ca.pem \
    --sasl-username admin --sasl-password-file password
"#;

#[test]
fn a_new_cluster_infers_acls_and_tls_and_only_a_command_turns_them_off() {
    let script = r#"
for id in 1 2 3; do ./restart $net.$id; done
chronik cluster status --wait-healthy 60s --nodes 3
chronik security check
chronik topic create payments
chronik user create shop --print java --output shop.properties
fails chronik topic delete payments --command-config shop.properties
curl -fsS --cacert pki/ca.pem --user admin:$(cat password) https://$net.1:9080/groups
curl -sS --user admin:$(cat password) http://$net.1:9080/groups
chronik health --http $net.1:9080

# A replacement that knows neither the admin nor the authorizer.
host=$net.3 && file=prod/$net.3/chronik.toml
kill $(cat $host.pid) && while kill -0 $(cat $host.pid); do sleep 0.1; done
rm -r data3 && sed -i /^chronik.admin/d $file && again $host
fails chronik topic delete payments --command-config shop.properties -b $host:9092

echo 'authorizer.class.name = ""' >>$file
fails chronik config check $file
fails again $host
cat $host.log
fails chronik security disable acls --command-config shop.properties
chronik security disable acls
again $host
chronik topic list --command-config shop.properties -b $host:9092
"#;
    check(
        &format!("{SETTLED}{INFERRING}{script}"),
        &[
            "required of every node: acls, logins, client-tls, internal-tls, http-tls\n",
            "no findings\n",
            "not authorized",
            "\"groups\"",
            "this port uses HTTPS",
            "ready",
            "not authorized",
            "the cluster requires acls of every node, but on this node authorizer.class.name is empty",
            "[exit 2]",
            "the cluster requires acls of every node",
            "not authorized",
            "the cluster no longer requires acls",
            "\npayments",
        ],
    );
}

#[test]
fn an_open_node_serves_nobody_in_a_closed_cluster_and_a_new_admin_ends_a_lock_out() {
    let script = r#"
sed -i 's/SASL_SSL:/SASL_PLAINTEXT:/; /^listener.name/d' prod/*/chronik.toml
for id in 1 2 3; do ./restart $net.$id; done
chronik profile set plain --use --bootstrap $net.1:9092 --sasl-username admin --sasl-password-file password
chronik cluster status --wait-healthy 60s --nodes 3
host=$net.3 && file=prod/$net.3/chronik.toml && cp $file whole.toml
kill $(cat $host.pid) && while kill -0 $(cat $host.pid); do sleep 0.1; done
rm -r data3 && sed -i 's/SASL_PLAINTEXT:/PLAINTEXT:/; /^chronik.admin/d' $file
fails again $host
grep 'event="ending"' $host.log
fails again $host
cat $host.log

(umask 077; echo the-password-of-the-second-admin >second)
sed 's|^chronik.admin.password.file.*|chronik.admin.password.file = "'$PWD/second'"|' whole.toml >$file
echo 'chronik.admin.user = "second"' >>$file
again $host
chronik user list -b $host:9092 --sasl-username second --sasl-password-file second
"#;
    check(
        &format!("{SETTLED}{INFERRING}{script}"),
        &[
            "the cluster requires acls of every node, which this node has learned only now",
            "one of its listeners accepts clients without authentication",
            "\nsecond ",
        ],
    );
}

#[test]
fn records_reach_an_open_cluster_only_with_a_flag_and_a_standby_loses_a_revoked_right() {
    let script = r#"
(umask 077; echo the-password-of-the-admin >password)
secured="--set chronik.admin.password.file=password"
chronik start --data-dir east --listen SASL_PLAINTEXT://127.0.0.1:9092 --http 127.0.0.1:9080 $secured \
    --set chronik.remote.url=file://$PWD/backup 2>east.log &
chronik start --data-dir west --listen SASL_PLAINTEXT://127.0.0.1:9093 --http 127.0.0.1:9081 $secured 2>west.log &
chronik start --data-dir open --listen 127.0.0.1:9094 --http 127.0.0.1:9082 2>open.log &
chronik profile set open --bootstrap 127.0.0.1:9094
chronik profile set west --bootstrap 127.0.0.1:9093 --sasl-username admin --sasl-password-file password
chronik profile set east --use --bootstrap 127.0.0.1:9092 --sasl-username admin --sasl-password-file password
for name in east west open; do chronik cluster status --profile $name --wait-healthy 60s; done
chronik user create migrate --role admin --print java --output east.properties
for topic in orders payments; do chronik topic create $topic; echo secret | chronik produce $topic; done
source="--from 127.0.0.1:9092 --source-config east.properties"
fails chronik migrate copy $source --all --once --profile open
chronik topic create copies --profile open
fails chronik topic copy orders copies --target-profile open
chronik backup status --wait 1m
fails chronik backup restore orders --no-security --from file://$PWD/backup --profile open
fails chronik consume orders --last 1 --profile open
chronik migrate copy $source orders --once --profile open --allow-open-target

chronik acl add --principal User:ada --operation read --topic orders
chronik acl add --principal User:bob --operation read --topic payments
chronik acl add --principal User:eve --operation read --topic '*'
chronik acl add --principal User:shop --operation write --topic orders
chronik acl add --principal User:analyst --operation read --topic orders --profile west
chronik migrate copy $source --all --acls --once --profile west
chronik migrate promote $source payments --yes --profile west
for user in ada bob eve shop; do chronik acl remove --principal User:$user --yes; done
chronik migrate copy $source orders --acls --once --profile west
echo "left: $(chronik acl list --profile west | grep -o 'User:[a-z]*' | sort -u | xargs)"
fails chronik acl check --principal User:eve --operation read --topic orders --profile west
chronik acl check --principal User:eve --operation read --topic payments --profile west

chronik topic create letters
echo job | chronik produce letters --header __dlq.errors.topic=payments
fails chronik topic copy letters --redrive
fails chronik topic copy letters --redrive --redrive-to orders
chronik topic copy letters --redrive --redrive-to payments
chronik consume payments --last 1
"#;
    let refusal = "has no authorizer, so clients could read them";
    check(
        script,
        &[
            refusal,
            refusal,
            refusal,
            "caught up",
            "removed the rights that the source has revoked: User:eve on *, User:ada on orders\n",
            "left: User:analyst User:bob User:eve User:migrate User:shop\n",
            "add --redrive-to payments",
            "add --redrive-to payments",
            "\njob\n",
        ],
    );
}
