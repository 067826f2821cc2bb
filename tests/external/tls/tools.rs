//! Certificates created by common tools.

use super::{etcdctl_put, on_both};
use harness::{authority::Pair, prelude::*};
use std::process::Command;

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

/// Creates certificates with a script, and checks that a member and etcdctl accept them.
async fn assert_accepted(script: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    programs::output(Command::new("sh").args(["-ec", script]).current_dir(folder.path()))?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let pair = |name: &str| Pair { cert: path(&format!("{name}.crt")), key: path(&format!("{name}.key")) };
    on_both(async |server| {
        let mut cluster =
            Cluster::prepare(server, 1, &["--client-cert-auth", "--trusted-ca-file", &path("ca.crt")])?;
        cluster.members[0].arguments.extend(pair("member").flags("cert-file", "key-file"));
        let address = cluster.start_with_tls().await?.remove(0);
        etcdctl_put(&address, &path("ca.crt"), &pair("client").flags("cert", "key"))
    })
    .await
}

#[tokio::test]
async fn certificates_created_by_openssl_with_defaults_are_accepted() -> Result<()> {
    assert_accepted(OPENSSL).await
}

#[tokio::test]
async fn a_single_self_signed_certificate_for_everything_is_accepted() -> Result<()> {
    assert_accepted(SHARED).await
}

#[tokio::test]
async fn certificates_of_easy_rsa_are_accepted() -> Result<()> {
    assert_accepted(EASY_RSA).await
}

#[tokio::test]
async fn certificates_of_cfssl_are_accepted() -> Result<()> {
    assert_accepted(CFSSL).await
}
