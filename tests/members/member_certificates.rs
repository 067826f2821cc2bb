//! The certificates that pass as a member if one authority also signs those of applications.

use harness::{
    authority::Authority,
    prelude::*,
    secured::{
        PEER_REJECTED,
        caller::{Caller, read_until_closed},
        prepare_peers,
    },
};

#[tokio::test]
async fn a_certificate_without_hosts_is_a_member_only_if_a_flag_says_so() -> Result<()> {
    const OPT_IN: &str = "--peer-skip-client-san-verification";
    let authority = Authority::new()?;
    let application = authority.issue_with("app", |params| params.subject_alt_names.clear())?;
    let caller = Caller::new(&authority, &application, "http/1.1")?;
    for flags in [&[][..], &[OPT_IN], &["--peer-cert-allowed-cn=member,app"]] {
        let mut cluster = prepare_peers(Server::Quorate, 1, &authority, flags)?;
        cluster.start_all().await?;
        let member = &cluster.members[0];
        let request = caller.send(&member.peer, b"GET /members HTTP/1.1\r\nhost: a\r\n\r\n").await?;
        let response = read_until_closed(request).await?;
        assert_eq!(response.contains("peerURLs"), !flags.is_empty(), "{flags:?}: {response}");
        if flags.is_empty() {
            member.wait_logged(&[PEER_REJECTED, "CN=app", OPT_IN]).await?;
        }
    }
    Ok(())
}
