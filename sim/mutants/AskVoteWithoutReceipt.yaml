# As it happened: An old copy connected while the candidate synced its own vote, and so after the receipts had left.
harm: An old copy of a disk votes, and the cluster then rejects the newest directory of that member.
test: scenarios::an_old_disk_is_revealed_by_its_receipt::an_old_copy_that_connects_during_a_campaign_gets_its_receipt_before_it_votes
changes:
  - file: core/src/consensus.rs
    old: self.shared.send_receipt(envelope.to, out);
    new: let _ = &out;
