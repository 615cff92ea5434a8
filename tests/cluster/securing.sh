# Shell functions for the example "Securing a running cluster" of docs/security.md. Read it with `.`; it then starts an
# open cluster of three nodes in the current directory, and an application that writes to it.
start() { # arguments: node id, PLAINTEXT port, SASL_SSL port, HTTP port, schema registry port
    chronik start --config chronik.toml --node-id $1 --data-dir node$1 --http 127.0.0.1:$4 --registry 127.0.0.1:$5 \
        --listen $(echo $listeners | sed "s/OLD/$2/; s/NEW/$3/") 2>>node$1.log &
    echo $! >node$1.pid
}
stop() { # argument: name of a pid file
    kill $(cat $1.pid) && wait $(cat $1.pid)
}
restart() { # arguments: as for start
    chronik cluster can-restart $1 --wait 60s && stop node$1 && start "$@" &&
    chronik cluster status --wait-healthy 60s
}
restart_all() {
    restart 1 9092 9292 9080 8081 && restart 2 9093 9293 9081 8082 && restart 3 9094 9294 9082 8083
}
application() { # arguments: name, connection options. Returns once it is writing.
    name=$1 && shift && : >$name.log
    chronik verify --duration 1h --rate 20 --producers 1 --groups 1 --consumers 1 "$@" 2>>$name.log &
    echo $! >$name.pid
    while kill -0 $! && ! grep -q '(+[1-9]' $name.log; do sleep 0.2; done
}
listeners=PLAINTEXT://127.0.0.1:OLD
echo 'chronik.voters = "1@127.0.0.1:9192,2@127.0.0.1:9193,3@127.0.0.1:9194"' >chronik.toml
start 1 9092 9292 9080 8081; start 2 9093 9293 9081 8082; start 3 9094 9294 9082 8083
chronik profile set open --use --bootstrap 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094
chronik cluster status --wait-healthy 60s --nodes 3
echo '"string"' | chronik schema register chronik-demo-value -
application old
