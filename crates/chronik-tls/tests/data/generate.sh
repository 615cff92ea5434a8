#!/bin/sh
# Writes the stores of the tests with openssl and keytool. Their keys protect nothing.
set -eu
cd "$(dirname "$0")"
rm -f ./*.pem ./*.p12 ./*.jks
ec="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
days="-days 36500"
sign() { # NAME ISSUER EXTENSIONS; without extensions the certificate is of version 1
    printf '%b' "$3" >ext
    openssl x509 -req -in csr -CA "$2.pem" -CAkey "$2-key.pem" -set_serial 2 $days ${3:+-extfile ext} -out "$1.pem"
}
openssl req -x509 $ec $days -subj /CN=root -keyout root-key.pem -out root.pem
openssl req $ec -subj /CN=intermediate -keyout intermediate-key.pem -out csr
sign intermediate root 'basicConstraints=critical,CA:true'
openssl req -newkey rsa:2048 -nodes -subj /O=Example/CN=node -keyout node-key.pem -out csr
sign node intermediate 'subjectAltName=DNS:localhost,IP:127.0.0.1'
cat intermediate.pem root.pem >issuers.pem
openssl pkcs8 -topk8 -in node-key.pem -passout pass:key-secret -out node-key-aes.pem
openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -in node-key.pem -passout pass:key-secret -out node-key-3des.pem
openssl rsa -traditional -in node-key.pem -out node-key-pkcs1.pem
openssl rsa -traditional -aes128 -in node-key.pem -passout pass:key-secret -out node-key-traditional.pem
export="openssl pkcs12 -export -in node.pem -inkey node-key.pem -certfile issuers.pem -passout pass:store-secret"
$export -out openssl.p12
$export -legacy -out openssl-legacy.p12

openssl req $ec -utf8 -multivalue-rdn -keyout version-1-key.pem -out csr \
    -subj '/DC=org/C=DE/ST=Köln/O=A, B; "C" <D>/OU=x=y+UID=#7/serialNumber=12/CN=localhost/emailAddress=a@b.org'
sign version-1 root ''
openssl req -x509 $ec $days -subj /CN=root -keyout foreign-root-key.pem -out foreign-root.pem
sign foreign-version-1 foreign-root ''
openssl x509 -req -in csr -CA root.pem -CAkey root-key.pem -set_serial 2 -days -1 -out expired-version-1.pem

store="-storepass store-secret -noprompt"
keytool -genkeypair -keyalg EC -dname CN=localhost -validity 36500 -alias own -keystore keytool.p12 $store
keytool -exportcert -rfc -alias own -keystore keytool.p12 $store >keytool.pem
keytool -importcert -file root.pem -alias root -keystore trust.p12 $store
keytool -importcert -file root.pem -alias root -keystore trust.jks -storetype JKS $store
openssl pkcs12 -in keytool.p12 -passin pass:store-secret -nocerts -nodes -out keytool-key.pem
openssl req -new -key node-key.pem -subj /CN=admin -out csr
sign signed-by-leaf keytool 'basicConstraints=CA:false'
rm csr ext issuers.pem keytool-key.pem root-key.pem intermediate-key.pem foreign-root*.pem
