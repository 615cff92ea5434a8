#!/bin/sh
# Writes certificate chains of many kinds, and JKS stores, with OpenSSL 3.0 and keytool. Their keys
# protect nothing. `cas.pem` has all roots, and a chain without a key of its own has `key.pem`.
set -eu
cd "$(dirname "$0")"
rm -f ./*.pem ./*.jks ./*.jceks
mkdir work
trap 'rm -r work' EXIT
days="-days 36500"
curve() { echo "-newkey ec -pkeyopt ec_paramgen_curve:$1 -nodes"; }
root() { # NAME OPTIONS...
    name=$1 && shift
    openssl req -x509 $days -subj "/CN=$name" -keyout "work/$name.key" -out "work/$name.crt" "$@"
    cat "work/$name.crt" >>cas.pem
    : >"work/$name.chain"
}
sign() { # NAME ISSUER EXTENSIONS OPTIONS...; without extensions the certificate is of version 1
    name=$1 issuer=$2 extensions=$3 && shift 3
    printf '%b' "$extensions" >work/ext
    openssl x509 -req -in work/csr -CA "work/$issuer.crt" -CAkey "work/$issuer.key" -set_serial 2 $days \
        ${extensions:+-extfile work/ext} -out "work/$name.crt" "$@"
    cat "work/$name.crt" "work/$issuer.chain" >"work/$name.chain"
}
intermediate() {
    openssl req $(curve P-256) -subj "/CN=$1" -keyout "work/$1.key" -out work/csr
    sign "$@"
}
leaf() { sign "$@" && cp "work/$1.chain" "$1.pem"; }

root p256 $(curve P-256)
root p384 $(curve P-384)
root p521 $(curve P-521)
root rsa -newkey rsa:2048 -nodes
root rsa4096 -newkey rsa:4096 -nodes
root rsa1024 -newkey rsa:1024 -nodes
root pss -newkey rsa-pss -pkeyopt rsa_keygen_bits:2048 -nodes
root ed25519 -newkey ed25519 -nodes
root constrained $(curve P-256) -addext 'nameConstraints=critical,permitted;DNS:example.org'
ca='basicConstraints=critical,CA:true'
intermediate upper p256 "$ca,pathlen:1" -sha512
intermediate lower upper "$ca"
intermediate too-low lower "$ca"
intermediate no-ca p256 'basicConstraints=CA:false'
intermediate version-1 p256 ''
intermediate no-signer p256 "$ca\nkeyUsage=digitalSignature"
intermediate expired p256 "$ca" -days -1
intermediate limited p256 "$ca\nnameConstraints=permitted;DNS:example.org"

openssl req $(curve P-256) -subj /CN=localhost -keyout key.pem -out work/csr
names='subjectAltName=DNS:localhost,IP:127.0.0.1'
for pair in p256-sha512 p384-sha512 p521-sha256 p521-sha384 p521-sha512 rsa-sha512 rsa-sha1 rsa1024-sha256; do
    leaf "$pair" "${pair%-*}" "$names" "-${pair#*-}"
done
leaf ed25519-signed ed25519 "$names"
leaf pss-digest-salt rsa "$names" -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest
leaf pss-longest-salt rsa4096 "$names" -sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max
leaf pss-key-signed pss "$names"
for issuer in upper lower too-low no-ca version-1 no-signer expired limited constrained; do
    leaf "v1-by-$issuer" "$issuer" ''
done
leaf ca-true upper "$names\n$ca"
leaf critical-policies p256 "$names\ncertificatePolicies=critical,1.2.3.4"
leaf critical-unknown p256 "$names\n1.2.3.4=critical,ASN1:NULL"
leaf any-usage p256 "$names\nextendedKeyUsage=anyExtendedKeyUsage"
leaf server-only p256 "$names\n$ca\nextendedKeyUsage=serverAuth"
leaf client-only p256 "$names\nextendedKeyUsage=clientAuth"
leaf address-only p256 'subjectAltName=IP:127.0.0.1'
leaf other-host p256 'subjectAltName=DNS:other'
openssl req -newkey rsa:1024 -nodes -subj /CN=localhost -keyout work/short.key -out work/csr
leaf short-key p256 "$names"
openssl req $(curve P-521) -subj /CN=localhost -keyout work/p521-key.key -out work/csr
leaf p521-key p256 "$names"
cat work/p521-key.key >>p521-key.pem

# The steps of Kafka's documentation.
store="-keystore node.jks -storetype JKS -storepass store-secret -noprompt"
keytool -genkeypair -keyalg RSA -dname CN=localhost -validity 36500 -alias own -keypass key-secret $store
keytool -certreq -alias own -keypass key-secret -file work/csr $store
sign reply upper ''
keytool -importcert -alias ca -file work/p256.crt $store
keytool -importcert -alias own -keypass key-secret -file work/reply.chain $store

password='störe\secret'
LC_ALL=C.UTF-8 keytool -genkeypair -keyalg EC -groupname secp521r1 -dname CN=localhost -validity 36500 -alias own \
    -keystore p521.jks -storetype JKS -storepass "$password" -keypass "$password"
store="-storepass store-secret -noprompt"
keytool -importcert -alias ca -file work/p256.crt -keystore trust.jceks -storetype JCEKS $store
keytool -genkeypair -keyalg RSASSA-PSS -keysize 2048 -dname CN=pss -validity 36500 -alias own -keystore work/pss.p12 $store
keytool -exportcert -rfc -alias own -keystore work/pss.p12 $store >keytool-pss.pem
