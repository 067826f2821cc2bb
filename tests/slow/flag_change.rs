//! Changes a flag as an operator does: restarts one member after another with the new value, under load.

use harness::prelude::*;

const MIB: usize = 1 << 20;
/// Number of acknowledged writes between two restarts.
const WRITES_BETWEEN: u64 = 200;
/// Maximum time without an acknowledged write in the long form, enough for one change of the leader: an
/// election timeout of up to 1.5 s, and one split vote. The short form shares the machine with other tests.
const GAP_LIMIT: Duration = Duration::from_millis(3_500);

#[tokio::test]
async fn members_with_different_request_limits_serve_together() -> Result<()> {
    let mut cluster = Cluster::start(Server::tested(), 3, &[]).await?;
    let history = History::record(&cluster, Mix::sized());
    history.progress(WRITES_BETWEEN).await?;
    for member in 0..3 {
        history.recorder.measure_gap();
        history.stop(&mut cluster, member).await?;
        cluster.members[member].set("--max-request-bytes", &(32 * MIB).to_string());
        cluster.members[member].start().await?;
        if member == 0 {
            // Only this member accepts such a value, but all must store it.
            history.write_key_through(member, 0, 14 * MIB).await?;
            history.write_key_through(member, 0, 0).await?;
        }
        history.progress(WRITES_BETWEEN).await?;
        let gap = history.recorder.longest_gap();
        println!("member {member}: longest time without an acknowledged write {gap:?}");
        assert!(gap <= sized(4 * GAP_LIMIT, GAP_LIMIT));
    }
    history.check(&mut cluster).await.map(drop)
}
