# Writes a CA, a server and a client that it has signed, and a stranger, into the directory $1.
set -e
cd "$1"
new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$name" -keyout "$name.key" -out "$name.pem" "$@"; }
new ca
new stranger -addext basicConstraints=CA:FALSE
for name in server client; do
    new $name -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost
done
