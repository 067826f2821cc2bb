//! The table of all sections. The command line, its help, smoke runs, the report and the published page follow
//! from it, so a new section needs only its module and one row here.

use crate::{
    bad_machines, etcd_tool, fairness, features, footprint, kubernetes, large, never_stops, recipes,
    report::{Row, View},
    restore_prefix,
    session::Session,
    speed, switch, zookeeper,
};
use anyhow::Result;
use clap::builder::PossibleValue;
use futures::future::LocalBoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Section {
    pub name: &'static str,
    description: &'static str,
    when: When,
    etcd: Etcd,
    /// The values for `--only`. `None` if the section has one row, whose id is the name of the section.
    ids: Option<fn() -> Vec<&'static str>>,
    /// Measures the rows that `--only` selects. It is called only if there is such a row.
    pub run: for<'a> fn(&'a mut Session<'_>) -> LocalBoxFuture<'a, Result<()>>,
    /// Makes tables and charts of the saved rows. It is called only if there is a row.
    pub view: fn(&[Row<Value>]) -> Result<View>,
    pub place: Place,
}

/// When a section runs although the command line does not name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum When {
    Always,
    InSmoke,
    Never,
}

/// Whether etcd takes turns with Quorate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Etcd {
    Measured,
    NotInSmoke,
    Absent,
}

/// The place of a section on the published page.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// The first part, which has the charts. If a run omits the section, the page says so with these words.
    First(&'static str),
    /// A part that can be published from a run of its own. `losses` is the title of the table of losses.
    Own {
        title: &'static str,
        introduction: Option<&'static str>,
        losses: Option<&'static str>,
    },
    Nowhere,
}

/// The sections run and are shown in this order.
pub static SECTIONS: [Section; 13] = [
    Section {
        name: "kubernetes",
        description: "The load of large Kubernetes clusters, with TLS",
        when: When::Always,
        etcd: Etcd::Measured,
        ids: Some(kubernetes::ids),
        run: |session| Box::pin(kubernetes::run(session)),
        view: |rows| typed(rows, kubernetes::view),
        place: Place::First("Kubernetes"),
    },
    Section {
        name: "speed",
        description: "Rate, latency and CPU time of small requests",
        when: When::Always,
        etcd: Etcd::Measured,
        ids: Some(speed::ids),
        run: |session| Box::pin(speed::run(session)),
        view: |rows| typed(rows, speed::table::view),
        place: Place::First("small values"),
    },
    Section {
        name: "footprint",
        description: "Memory, disk and start time with a million keys",
        when: When::Always,
        etcd: Etcd::Measured,
        ids: None,
        run: |session| Box::pin(footprint::run(session)),
        view: |rows| typed(rows, footprint::view),
        place: Place::First("the footprint of a million keys"),
    },
    Section {
        name: "large",
        description: "One member with five times as much data as memory. Needs root",
        when: When::InSmoke,
        etcd: Etcd::Measured,
        ids: None,
        run: |session| Box::pin(large::run(session)),
        view: |rows| typed(rows, large::view),
        place: Place::First("more data than memory"),
    },
    Section {
        name: "never-stops",
        description: "Pauses of three members during maintenance and failures",
        when: When::Always,
        // The elections and restarts of etcd alone would take half a minute.
        etcd: Etcd::NotInSmoke,
        ids: Some(never_stops::ids),
        run: |session| Box::pin(never_stops::run(session)),
        view: |rows| typed(rows, never_stops::table::view),
        place: Place::First("pauses during maintenance and failures"),
    },
    Section {
        name: "features",
        description: "CPU time of each feature through each interface, at two sizes",
        when: When::Always,
        etcd: Etcd::Measured,
        ids: Some(features::ids),
        run: |session| Box::pin(features::run(session)),
        view: |rows| typed(rows, features::table::view),
        place: Place::Own {
            title: "Features",
            introduction: Some(
                "[The method](benchmark-method.md#features) describes the data, and how to repeat the run.",
            ),
            losses: Some("Features for which etcd needed less CPU"),
        },
    },
    Section {
        name: "bad-machines",
        description: "Service with slow disks, distant members or little memory. The row bad-memory needs root",
        when: When::InSmoke,
        etcd: Etcd::Measured,
        ids: Some(bad_machines::ids),
        run: |session| Box::pin(bad_machines::run(session)),
        view: |rows| typed(rows, bad_machines::view),
        place: Place::Own {
            title: "Bad machines",
            introduction: Some(
                "Both servers get the same clients, time limits and retries. \
                 [The method](benchmark-method.md#bad-machines) describes the flaws,\nand how to repeat the run.",
            ),
            losses: Some("Where etcd was better on bad machines"),
        },
    },
    Section {
        name: "recipes",
        description: "Locks and queues of quorate-client, and those of etcd's Go client",
        when: When::InSmoke,
        etcd: Etcd::Measured,
        ids: Some(recipes::ids),
        run: |session| Box::pin(recipes::run(session)),
        view: |rows| typed(rows, recipes::view),
        place: Place::Own {
            title: "Recipes",
            introduction: Some(
                "[The method](benchmark-method.md#recipes) describes the loads, and how to repeat the run.",
            ),
            losses: Some("Where etcd's recipes were better"),
        },
    },
    Section {
        name: "restore-prefix",
        description: "A restore of 10,000 keys from a backup of 1 GB. Fails above a minute or 512 MiB",
        when: When::InSmoke,
        etcd: Etcd::Absent,
        ids: None,
        run: |session| Box::pin(restore_prefix::run(session)),
        view: |rows| typed(rows, restore_prefix::view),
        place: Place::Own { title: "Restore of one prefix", introduction: None, losses: None },
    },
    Section {
        name: "etcd-tool",
        description: "Puts and gets of etcd's own benchmark program",
        when: When::InSmoke,
        etcd: Etcd::Measured,
        ids: Some(etcd_tool::ids),
        run: |session| Box::pin(etcd_tool::run(session)),
        view: |rows| typed(rows, etcd_tool::view),
        place: Place::Nowhere,
    },
    Section {
        name: "fairness",
        description: "Small requests and /livez beside demanding clients",
        when: When::InSmoke,
        etcd: Etcd::Absent,
        ids: Some(fairness::ids),
        run: |session| Box::pin(fairness::run(session)),
        view: |rows| typed(rows, fairness::view),
        place: Place::Nowhere,
    },
    Section {
        name: "switch",
        description: "The pause of a switch from etcd with 1 GB, and of the way back",
        when: When::InSmoke,
        etcd: Etcd::Absent,
        ids: None,
        run: |session| Box::pin(switch::run(session)),
        view: |rows| typed(rows, switch::view),
        place: Place::Nowhere,
    },
    Section {
        name: "zookeeper",
        description: "The same Python program against ZooKeeper and Quorate. Needs Java, Python and Debian's packages",
        when: When::Never,
        etcd: Etcd::Absent,
        ids: None,
        run: |session| Box::pin(zookeeper::run(session)),
        view: |rows| typed(rows, zookeeper::view),
        place: Place::Nowhere,
    },
];

/// The report keeps all runs as JSON, because each section has its own type for them.
fn typed<T: DeserializeOwned>(rows: &[Row<Value>], view: fn(&[Row<T>]) -> View) -> Result<View> {
    Ok(view(&crate::report::convert(rows)?))
}

impl Section {
    pub fn row_ids(&self) -> Vec<&'static str> {
        self.ids.map_or_else(|| vec![self.name], |ids| ids())
    }

    pub fn runs_unnamed(&self, is_smoke: bool) -> bool {
        self.when == When::Always || (is_smoke && self.when == When::InSmoke)
    }

    pub fn measures_etcd(&self, is_smoke: bool) -> bool {
        self.etcd == Etcd::Measured || (!is_smoke && self.etcd == Etcd::NotInSmoke)
    }
}

impl clap::ValueEnum for Section {
    fn value_variants<'a>() -> &'a [Self] {
        &SECTIONS
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let remark = match self.when {
            When::Always => " [default]",
            When::InSmoke => "",
            When::Never => " [not in a smoke run]",
        };
        Some(PossibleValue::new(self.name).help(format!("{}{remark}", self.description)))
    }
}
