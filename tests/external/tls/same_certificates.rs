//! etcd and Quorate get the same generated certificates. No case may admit a client only in Quorate.

use super::on_both;
use Admitted::{Both, Neither, OnlyEtcd};
use harness::{authority::Authority, prelude::*, secured::Secured};
use quorate_config::tls::TlsSettings;
use quorate_node::net::tls::{check_client, files};
use std::{fs, path::Path, process::Command};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Admitted {
    Both,
    Neither,
    /// With words of Quorate's error. `docs/reference/differences.md` lists each reason.
    OnlyEtcd(&'static str),
}

/// `make NAME SIGNER EXTENSION..` creates a certificate; without extensions, it has version 1. The variables `key`,
/// `how`, `days` and `subject` change it. A client presents `client.pem` and `mid.pem`, and `ca.pem` is trusted.
const FUNCTIONS: &str = r#"
make() {
  local name=$1 by="-CA $2.pem -CAkey $2.key"
  [ $1 != $2 ] || by="-signkey $1.key"
  shift 2
  printf '%s\n' "$@" > $name.extensions
  openssl req -newkey ${key:-$(curve P-256)} -nodes -subj "${subject:-/O=${PWD##*/}/CN=$name}" -keyout $name.key -out csr
  openssl x509 -req -in csr $by -days ${days:-30} ${1:+-extfile $name.extensions} $how -out $name.pem
}
curve() { echo ec -pkeyopt ec_paramgen_curve:$1; }
CA=basicConstraints=critical,CA:TRUE
ca() { make ca ca $CA "$@"; }
client() { make client ca subjectAltName=DNS:m1.etcd "$@"; }
through() { make mid ca "$@"; make client mid subjectAltName=DNS:m1.etcd; }
"#;

const CHAINS: &[(&str, Admitted)] = &[
    ("ca; client", Both),
    // Trusted certificates.
    ("make ca ca; client", Both),
    ("make ca ca basicConstraints=CA:FALSE; client", Neither),
    ("make ca ca basicConstraints=CA:FALSE; make client ca", Neither),
    ("make ca ca basicConstraints=CA:FALSE; client $CA", Neither),
    ("make ca ca keyUsage=keyCertSign; client", Neither),
    ("ca keyUsage=digitalSignature; client", Neither),
    ("days=-1 ca; client", Neither),
    ("days=-1 ca; make client ca", Neither),
    ("days=-1 ca; client; new=$(openssl x509 -in ca.pem -signkey ca.key); echo \"$new\" >> ca.pem", Both),
    ("ca extendedKeyUsage=serverAuth; client", Neither),
    ("ca extendedKeyUsage=anyExtendedKeyUsage; client", Both),
    ("ca 1.2.3.4=critical,ASN1:NULL; client", Neither),
    ("ca certificatePolicies=critical,1.2.3.4; client", Both),
    ("make ca ca $CA,pathlen:0; client", Both),
    ("make ca ca $CA,pathlen:0; through $CA", Neither),
    ("make ca ca $CA,pathlen:1; through $CA", Both),
    ("make root root $CA; make ca root $CA; client", Both),
    ("ca; client; cp client.pem ca.pem", Both),
    ("ca; days=-1 client; cp client.pem ca.pem", Neither),
    ("ca; client extendedKeyUsage=serverAuth; cp client.pem ca.pem", Neither),
    ("ca; client; ca", Neither),
    ("ca; client; make other other $CA; cut=$(head -3 other.pem; cat ca.pem); echo \"$cut\" > ca.pem", Both),
    ("ca; client; sed -i '1s/^/#/' ca.pem", Neither),
    // Intermediate certificates.
    ("ca; through $CA", Both),
    ("ca; through basicConstraints=CA:FALSE", Neither),
    ("ca; through", Neither),
    ("ca; through $CA keyUsage=digitalSignature", Neither),
    ("ca; through $CA extendedKeyUsage=serverAuth", Neither),
    ("ca; through $CA extendedKeyUsage=anyExtendedKeyUsage", Both),
    ("ca; days=-1 make mid ca $CA; make client mid subjectAltName=DNS:a", Neither),
    ("ca; through $CA policyConstraints=requireExplicitPolicy:0", Neither),
    ("ca; through $CA policyMappings=anyPolicy:1.2.3 certificatePolicies=anyPolicy", Neither),
    ("ca; client; how='-set_serial -5' make mid mid $CA", Neither),
    // Name constraints.
    ("ca 'nameConstraints=critical,permitted;DNS:etcd'; client", Both),
    ("ca 'nameConstraints=critical,permitted;DNS:other'; client", Neither),
    ("ca 'nameConstraints=permitted;DNS:other'; client $CA", Neither),
    ("ca; through $CA 'nameConstraints=excluded;DNS:m1.etcd'", Neither),
    ("ca 'nameConstraints=excluded;DNS:m1.etcd'; make client ca 'subjectAltName=DNS:*.etcd'", Neither),
    (
        "ca 'nameConstraints=permitted;IP:10.0.0.0/255.0.0.0'; make client ca subjectAltName=IP:11.0.0.1",
        Neither,
    ),
    ("ca 'nameConstraints=permitted;email:a.test'; make client ca subjectAltName=email:x@b.test", Neither),
    (
        "ca 'nameConstraints=permitted;URI:a.test'; make client ca subjectAltName=URI:spiffe://b.test/x",
        Neither,
    ),
    ("ca 'nameConstraints=critical,permitted;RID:1.2.3'; client", Neither),
    // The client's certificate.
    ("ca; make client ca", Both),
    ("ca; client $CA", Both),
    ("ca; days=-1 client", Neither),
    ("ca; client extendedKeyUsage=serverAuth", Neither),
    ("ca; client extendedKeyUsage=anyExtendedKeyUsage", Both),
    ("ca; client certificatePolicies=critical,1.2.3.4", Both),
    ("ca; client certificatePolicies=1.2.3.4,1.2.3.4", Neither),
    ("ca; client 1.2.3.4=critical,ASN1:NULL", Neither),
    ("ca; client 1.2.3.4=critical,ASN1:NULL $CA", Neither),
    ("ca; client subjectKeyIdentifier=critical,hash", Neither),
    ("ca; make client ca subjectAltName=critical,RID:1.2.3", Neither),
    ("ca; make client ca subjectAltName=DER:300787050102030405", Neither),
    ("ca; make client ca subjectAltName=URI:spiffe://a..test/x", Neither),
    ("ca; make client ca subjectAltName=URI:spiffe://a.test/x", Both),
    ("ca; how='-set_serial 0' client", Both),
    ("ca; how='-set_serial -5' client", Neither),
    // The revocation list, from another authority, has the number 7.
    ("ca; how='-set_serial 7' client", Neither),
    ("ca; how='-set_serial 7' make mid ca $CA; make client mid subjectAltName=DNS:a", Neither),
    // Keys and signatures.
    ("key=$(curve P-521); ca; how=-sha512 client", Both),
    ("ca; how=-sha512 client", Both),
    ("key=$(curve P-384); ca; client", Both),
    ("key=ed25519; ca; client", Both),
    ("key=rsa:2048 ca; how='-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:32' client", Both),
    ("ca; how=-sha1 client", Neither),
    ("ca; how=-sha1 make client ca", Neither),
    ("how=-sha1 ca; client", Both),
    ("key=ed448 ca; client", Neither),
    // Short keys can be broken.
    ("ca; key=rsa:1024 client", OnlyEtcd("an RSA key of 1024 bits")),
    ("key=rsa:1024 ca; client", OnlyEtcd("an authority has an RSA key of 1024 bits")),
    ("key=$(curve P-224) ca; client", OnlyEtcd("an authority has an EC key on the curve")),
    // webpki builds no chain for these forms.
    ("ca; make mid ca $CA; make client mid", OnlyEtcd("of version 1")),
    ("ca; make mid ca $CA; make client mid $CA", OnlyEtcd("with CA:TRUE")),
    ("ca 'nameConstraints=permitted;DNS:etcd'; make client ca", OnlyEtcd("without name constraints")),
    ("ca; through $CA certificatePolicies=critical,1.2.3.4", OnlyEtcd("such as its policies")),
    // webpki does not evaluate these constraints.
    (
        "ca 'nameConstraints=permitted;email:a.test'; make client ca subjectAltName=email:x@a.test",
        OnlyEtcd("name constraints"),
    ),
    (
        "ca; make mid ca $CA certificatePolicies=1.2.3 policyConstraints=requireExplicitPolicy:0
         make client mid certificatePolicies=1.2.3",
        OnlyEtcd("explicit policies"),
    ),
];

/// For `--client-cert-allowed-hostname=m1.etcd`.
const HOSTS: &[(&str, Admitted)] = &[
    ("ca; client", Both),
    ("ca; make client ca subjectAltName=DNS:M1.Etcd", Both),
    ("ca; make client ca 'subjectAltName=DNS:*.etcd'", Both),
    ("ca; client certificatePolicies=critical,1.2.3.4", Both),
    ("ca; make client ca 'subjectAltName=DNS:m*.etcd'", Neither),
    ("ca; make client ca 'subjectAltName=DNS:*'", Neither),
    ("ca; make client ca 'subjectAltName=DNS:*.*'", Neither),
    ("ca; make client ca subjectAltName=DNS:m1.etcd.", Neither),
    ("ca; subject=/CN=m1.etcd make client ca", Neither),
];

/// Each script creates `client.pem` and `client.key`, which the member uses as its own.
const OWN_FILES: &[&str] = &[
    "key=$(curve P-521) client",
    "client; openssl ec -in client.key -no_public | openssl pkcs8 -topk8 -nocrypt -out new; mv new client.key",
    "client; (openssl ecparam -name prime256v1; openssl ec -in client.key -no_public) > new; mv new client.key",
    "client; sed -i 's/PRIVATE/RSA PRIVATE/' client.key",
    "client; cat client.key client.pem > new; head -3 ca.pem >> new; cp new client.key; mv new client.pem",
];

fn generate(folder: &Path, script: &str) -> Result<()> {
    fs::create_dir(folder)?;
    let script = format!("{FUNCTIONS}{script}\n[ ! -e mid.pem ] || cat mid.pem >> client.pem");
    programs::output(Command::new("bash").args(["-ec", &script]).current_dir(folder)).map(drop)
}

/// Whether curl gets a response. It presents any certificate, also a weak one.
fn is_served(address: &str, folder: &Path) -> Result<bool> {
    /// The exit code for a certificate that curl cannot load.
    const UNUSABLE: i32 = 58;
    const WEAK: &str =
        "openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nCipherString=DEFAULT@SECLEVEL=0\n";
    fs::write(folder.join("openssl.cnf"), WEAK)?;
    let mut curl = Command::new("curl");
    curl.env("OPENSSL_CONF", folder.join("openssl.cnf"));
    curl.args("-sSfk --max-time 60 --cert client.pem --key client.key".split(' '));
    let output = curl.arg(format!("https://{address}/version")).current_dir(folder).output()?;
    assert_ne!(output.status.code(), Some(UNUSABLE), "{output:?}");
    Ok(output.status.success())
}

async fn assert_admits(cases: &[(&str, Admitted)], flags: &[&str]) -> Result<()> {
    let root = tempfile::tempdir()?;
    let folder = |index: usize| root.path().join(index.to_string());
    let mut bundle = String::new();
    for (index, (script, _)) in cases.iter().enumerate() {
        generate(&folder(index), script).context(script.to_string())?;
        bundle += &fs::read_to_string(folder(index).join("ca.pem"))?;
    }
    let trusted = root.path().join("trusted.pem");
    fs::write(&trusted, bundle)?;
    on_both(async |server| {
        let authority = Authority::new()?;
        let trust = format!("--trusted-ca-file={}", trusted.display());
        let list = format!("--client-crl-file={}", authority.revoke(&[7])?);
        let secured = Secured::start(server, authority, &[&[&*trust, &list], flags].concat()).await?;
        let mut wrong = Vec::new();
        for (index, (script, admitted)) in cases.iter().enumerate() {
            let expected = if server == Server::Etcd { *admitted != Neither } else { *admitted == Both };
            if is_served(&secured.address, &folder(index))? != expected {
                wrong.push((script, admitted));
            }
        }
        assert!(wrong.is_empty(), "{} has other verdicts: {wrong:#?}", server.name());
        Ok(())
    })
    .await?;
    let settings =
        TlsSettings { client_cert_auth: true, trusted_ca_file: Some(trusted), ..TlsSettings::default() };
    for (index, (script, admitted)) in cases.iter().enumerate() {
        if let OnlyEtcd(words) = admitted {
            let chain = files::chain(&folder(index).join("client.pem"))?;
            assert_contains(&check_client(&settings, &chain).expect_err(script).to_string(), &[words]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn no_chain_admits_a_client_that_etcd_rejects() -> Result<()> {
    assert_admits(CHAINS, &[]).await
}

#[tokio::test]
async fn allowed_host_names_match_as_in_etcd() -> Result<()> {
    assert_admits(HOSTS, &["--client-cert-allowed-hostname=m1.etcd"]).await
}

#[tokio::test]
async fn a_member_serves_with_the_keys_that_etcd_reads() -> Result<()> {
    let root = tempfile::tempdir()?;
    let caller = root.path().join("caller");
    generate(&caller, "ca; client")?;
    for (index, script) in OWN_FILES.iter().enumerate() {
        let folder = root.path().join(index.to_string());
        generate(&folder, &format!("ca; {script}"))?;
        on_both(async |server| {
            let mut cluster = Cluster::prepare(server, 1, &[])?;
            for (flag, file) in [("--cert-file", "client.pem"), ("--key-file", "client.key")] {
                cluster.members[0].set(flag, &folder.join(file).display().to_string());
            }
            assert!(is_served(&cluster.start_with_tls().await?[0], &caller)?, "{script}");
            Ok(())
        })
        .await
        .context(*script)?;
    }
    Ok(())
}
