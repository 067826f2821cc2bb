//! Reads the committed Raft log of stopped members of etcd, and translates it for the checker.

use super::witness::{committed, compactions, marked, number};
use anyhow::{Context as _, Result, anyhow};
use prost::Message;
use quorate_checker::{
    Entry, Step, Witness,
    history::{OpId, Outcome, Record, Response},
};
use quorate_etcd::{EtcdEntry, EtcdLog};
use quorate_web::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest, request_op,
};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The fields of etcd's `InternalRaftRequest` that recorded clients cause.
#[derive(Message)]
struct RaftRequest {
    #[prost(message, optional, tag = "4")]
    put: Option<PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete: Option<DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<CompactionRequest>,
}

pub fn witness(data_dirs: &[PathBuf], records: &[Record]) -> Result<Witness> {
    let logs = data_dirs.iter().map(|folder| read_log(folder)).collect::<Result<Vec<_>>>()?;
    let ids: Vec<Vec<_>> = logs.iter().map(|log| log.iter().map(|entry| entry.id).collect()).collect();
    let (end, compactions) = (committed(&ids)?, compactions(records));
    let holder = ids.iter().position(|log| log.contains(&end)).context("no log has the last entry")?;
    let commands = logs[holder].iter().filter(|entry| entry.id.index <= end.index && !entry.is_member_change);
    let entries = commands.filter_map(|entry| {
        Some(Entry { index: entry.id.index.0, step: Step::Operation(operation(&entry.data, &compactions)?) })
    });
    Ok(Witness { entries: entries.collect() })
}

/// Makes the outcomes of successful compactions unknown. etcd reads the revision for such a response after it
/// has applied the entry, so the revision may belong to a later entry.
pub fn forget_compactions(records: &mut [Record]) {
    for record in records {
        if let Record::Return { outcome, .. } = record
            && matches!(outcome, Outcome::Ok { response: Response::Compact { .. }, .. })
        {
            *outcome = Outcome::Unknown;
        }
    }
}

fn read_log(data_dir: &Path) -> Result<Vec<EtcdEntry>> {
    let listed = fs::read_dir(data_dir.join("member/wal"))?;
    let mut files = listed.map(|file| file.map(|file| file.path())).collect::<Result<Vec<_>, _>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    files.sort();
    let mut log = EtcdLog::default();
    for path in &files {
        let is_last = Some(path) == files.last();
        log.read(&fs::read(path)?, is_last).map_err(|damage| anyhow!("{}: {damage}", path.display()))?;
    }
    Ok(log.entries)
}

/// `None` for the requests of etcd itself.
fn operation(data: &[u8], compactions: &BTreeMap<i64, OpId>) -> Option<OpId> {
    match RaftRequest::decode(data).ok()? {
        RaftRequest { put: Some(put), .. } => number(&put.value),
        RaftRequest { delete: Some(delete), .. } => marked(&delete.key, &delete.range_end),
        RaftRequest { txn: Some(txn), .. } => txn.success.iter().find_map(|op| match &op.request {
            Some(request_op::Request::RequestPut(put)) => number(&put.value),
            _ => None,
        }),
        RaftRequest { compaction, .. } => compactions.get(&compaction?.revision).copied(),
    }
}
