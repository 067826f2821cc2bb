//! Certificates created by common tools.

use super::{Claim, Outcome, Pair, Secured, output};
use crate::harness::process::Server;
use std::process::Command;

pub const CLAIMS: &[Claim] = &[
    ("certificates created by openssl with defaults are accepted", |server| accepted(server, OPENSSL)),
    ("a single self-signed certificate for everything is accepted", |server| accepted(server, SHARED)),
    ("certificates of easy-rsa are accepted", |server| accepted(server, EASY_RSA)),
    ("certificates of cfssl are accepted", |server| accepted(server, CFSSL)),
];

/// The client certificate has version 1.
const OPENSSL: &str = r#"
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
for name in member client; do
  openssl req -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.csr
done
echo subjectAltName=IP:127.0.0.1 > names
openssl x509 -req -in member.csr -extfile names -CA ca.crt -CAkey ca.key -CAcreateserial -out member.crt
openssl x509 -req -in client.csr -CA ca.crt -CAkey ca.key -out client.crt
"#;

/// A single self-signed certificate, marked as an authority.
const SHARED: &str = r#"
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=all -addext subjectAltName=IP:127.0.0.1 \
  -keyout member.key -out member.crt
for copy in ca.crt client.crt; do cp member.crt $copy; done
cp member.key client.key
"#;

/// With the extensions of easy-rsa's types `server` and `client`, and a text dump before the certificate.
const EASY_RSA: &str = r#"
openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=Easy-RSA CA" -keyout ca.key -out ca.crt \
  -addext keyUsage=cRLSign,keyCertSign
for name in member:server client:client; do
  use=${name#*:} name=${name%:*}
  printf "%s\n" basicConstraints=CA:FALSE subjectKeyIdentifier=hash \
    authorityKeyIdentifier=keyid,issuer:always \
    extendedKeyUsage=${use}Auth keyUsage=digitalSignature,keyEncipherment \
    subjectAltName=IP:127.0.0.1 > extensions
  openssl req -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.csr
  openssl x509 -req -in $name.csr -extfile extensions -CA ca.crt -CAkey ca.key -CAcreateserial \
    -text -out $name.crt
done
"#;

/// With the extensions of cfssl's profile `peer`, and keys in the older PEM format.
const CFSSL: &str = r#"
ec="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
openssl req -x509 $ec -subj "/C=US/L=San Francisco/CN=ca" -keyout ca.key -out ca.crt \
  -addext keyUsage=critical,keyCertSign,cRLSign
for name in member client; do
  openssl req $ec -subj "/C=US/L=San Francisco/CN=$name" -keyout new.key -out $name.csr
  openssl ec -in new.key -out $name.key
  printf "%s\n" keyUsage=critical,digitalSignature,keyEncipherment extendedKeyUsage=serverAuth,clientAuth \
    basicConstraints=critical,CA:FALSE subjectKeyIdentifier=hash authorityKeyIdentifier=keyid \
    subjectAltName=DNS:localhost,IP:127.0.0.1 > extensions
  openssl x509 -req -in $name.csr -extfile extensions -CA ca.crt -CAkey ca.key -CAcreateserial -out $name.crt
done
"#;

/// Creates certificates with a script, and checks that a member and a client accept them.
fn accepted(server: Server, script: &str) -> Outcome {
    let folder = tempfile::tempdir()?;
    output(Command::new("sh").args(["-ec", script]).current_dir(folder.path()))?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let pair = |name: &str| Pair { cert: path(&format!("{name}.crt")), key: path(&format!("{name}.key")) };
    let trust = vec!["--client-cert-auth".to_owned(), format!("--trusted-ca-file={}", path("ca.crt"))];
    let secured = Secured::start(server, &[pair("member").flags("cert-file", "key-file"), trust].concat())?;
    let shown = [vec![format!("--cacert={}", path("ca.crt"))], pair("client").flags("cert", "key")].concat();
    Ok(secured.put(&shown)?)
}
