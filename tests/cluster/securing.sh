# The scaffolding of the test that follows "Securing a running cluster" in docs/security.md. It starts an open cluster
# of three nodes in the current directory, which must be on the PATH. The hosts are $net.1 to $net.3, and chronik.toml
# stands for the file of each of them.
export net

# Applies a block of the page to chronik.toml. A line with "-" must be in the file, and is removed. Others are added.
edit() {
    while read -r line; do
        case $line in
        -*)
            grep -qxF -e "${line#-}" chronik.toml
            grep -vxF -e "${line#-}" chronik.toml >edited
            mv edited chronik.toml
            ;;
        *) echo "${line#+}" >>chronik.toml ;;
        esac
    done
}

# Stands for systemd: starts node $1 with the current file whenever it has stopped, unless it has failed.
service() {
    host=$net.$1
    until [ -e finished ]; do
        sed "s|://:|://$host:|g; s|/etc/chronik/node|pki/node-$host|; s|/etc/chronik/ca|pki/ca|; s|/etc/chronik/||" \
            chronik.toml >$host.toml
        chronik start --config $host.toml --node-id $1 --data-dir node$1 --http $host:9080 --registry $host:8081 \
            2>>$host.log &
        echo $! >$host.pid
        wait $!
    done
}

# Until the application has a login, its anonymous requests must reach the registry through every node.
cat >check <<'END'
#!/bin/sh -e
chronik cluster status --wait-healthy 60s
[ -e new.pid ] || curl -fsS --noproxy '*' $net.1:8081/subjects $net.2:8081/subjects $net.3:8081/subjects
END
# Stands for `ssh HOST sudo systemctl restart chronik`.
cat >ssh <<'END'
#!/bin/sh -e
./check >&2
kill $(cat $1.pid)
END
chmod +x check ssh

application() { # arguments: name, connection options. Returns once it is writing.
    name=$1 && shift && : >$name.log
    chronik verify --duration 1h --rate 20 --producers 1 --groups 1 --consumers 1 "$@" 2>>$name.log &
    echo $! >$name.pid
    while kill -0 $! && ! grep -q '(+[1-9]' $name.log; do sleep 0.2; done
}
stop() { # argument: name of an application
    kill $(cat $1.pid)
    wait $(cat $1.pid)
}

edit <<END
chronik.voters = "1@$net.1:9192,2@$net.2:9192,3@$net.3:9192"
listeners = "PLAINTEXT://:9092"
END
for id in 1 2 3; do
    service $id &
    services="$services $!"
done
chronik cluster status --wait-healthy 60s --nodes 3 --bootstrap $net.1:9092
echo '"string"' | chronik schema register chronik-demo-value - --bootstrap $net.1:9092
application old --bootstrap $net.1:9092,$net.2:9092,$net.3:9092
