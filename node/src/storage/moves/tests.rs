use super::*;

/// Old and new files with equal names, and the saved plan that exchanges them.
fn prepare(home: &Path, reason: Reason) -> Plan {
    let (member, log) = (home.join("data/member"), home.join("log"));
    let files = [log.join("segment"), member.join("state")];
    let new = |file: &Path| file.with_file_name("new").join(file.file_name().unwrap());
    let mut plan = Plan::new(&home.join("data"), &log, reason);
    for file in &files {
        fs::create_dir_all(file.with_file_name("new")).unwrap();
        fs::write(file, "old").and_then(|()| fs::write(new(file), "new")).unwrap();
    }
    plan.put_aside(files.clone());
    files.iter().for_each(|file| plan.install(&new(file), file));
    plan.save_in(&member).unwrap();
    plan
}

fn resume(home: &Path) -> Result<()> {
    finish(&home.join("data"), &home.join("log"))
}

fn assert_exchanged(home: &Path) {
    let aside = "data/member/aside/1-replaced";
    let files =
        ["log/segment", "data/member/state", &format!("{aside}/wal/segment"), &format!("{aside}/state")];
    assert_eq!(files.map(|file| fs::read_to_string(home.join(file)).unwrap()), ["new", "new", "old", "old"]);
    assert!(!home.join("data/member").join(PLAN).exists());
}

#[test]
fn a_plan_is_finished_after_any_step_and_at_another_mount_point() {
    for done in 0..=4 {
        let parent = tempfile::tempdir().unwrap();
        let [before, after] = ["before", "after"].map(|name| parent.path().join(name));
        let plan = prepare(&before, Reason::Replaced);
        plan.take(&plan.saved.steps[..done]).unwrap();
        fs::rename(&before, &after).unwrap();
        resume(&after).unwrap();
        assert_exchanged(&after);
    }
}

#[test]
fn a_stored_plan_is_finished() {
    let home = tempfile::tempdir().unwrap();
    let plan = prepare(home.path(), Reason::Replaced);
    fs::write(plan.member.join(PLAN), include_str!("../../../../tests/releases/moves.json")).unwrap();
    resume(home.path()).unwrap();
    assert_exchanged(home.path());
}

#[test]
fn a_plan_waits_for_a_late_volume() {
    let home = tempfile::tempdir().unwrap();
    let plan = prepare(home.path(), Reason::Replaced);
    let unmounted = home.path().join("unmounted");
    fs::rename(&plan.log, &unmounted).and_then(|()| fs::create_dir(&plan.log)).unwrap();
    let error = resume(home.path()).unwrap_err().to_string();
    assert!(error.contains("--wal-dir"), "{error}");
    fs::rename(&unmounted, &plan.log).unwrap();
    resume(home.path()).unwrap();
    assert_exchanged(home.path());
}

#[test]
fn a_switch_counts_only_from_its_first_step() {
    for (done, expected) in [(0, "old"), (1, "new")] {
        let home = tempfile::tempdir().unwrap();
        let plan = prepare(home.path(), Reason::Etcd);
        plan.take(&plan.saved.steps[..done]).unwrap();
        assert_eq!(Plan::pending(&home.path().join("data"), &plan.log).unwrap().is_some(), done > 0);
        resume(home.path()).unwrap();
        assert_eq!(fs::read_to_string(plan.member.join("state")).unwrap(), expected);
        assert!(!plan.member.join(PLAN).exists());
    }
}

#[test]
fn an_unknown_plan_moves_nothing() {
    let home = tempfile::tempdir().unwrap();
    let plan = prepare(home.path(), Reason::Replaced);
    fs::write(plan.member.join(PLAN), r#"{"reason": "replaced", "steps": [], "later": 1}"#).unwrap();
    assert!(matches!(resume(home.path()), Err(StorageError::Plan(..))));
    assert_eq!(fs::read_to_string(plan.member.join("state")).unwrap(), "old");
}
