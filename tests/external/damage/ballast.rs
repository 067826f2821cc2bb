//! Writes until the damaged members have a second WAL segment, or have deleted their first journal. The
//! writes use the v2 API, because its values are not part of the history.

use super::class::Class;
use harness::prelude::*;

const VALUE_BYTES: usize = 1 << 20;
/// A journal has 64 MB.
const WRITES_MAX: usize = 200;

/// Does nothing if damage to the files of this class matters without ballast.
pub fn write(class: Class, victim: &Member) -> Result<()> {
    let value = format!("value={}", "b".repeat(VALUE_BYTES));
    let (file, must_exist, form) = match class {
        Class::OlderSegment => ("member/wal/0000000000000002.wal", true, &*value),
        // A start reads all rows of the journal again, which hides damage in the tables with these rows. A
        // refresh writes the whole value to the journal, but not to the WAL.
        Class::KeptTable | Class::Table | Class::List | Class::Current => {
            ("member/state/0.jnl", false, "refresh=true&prevExist=true&ttl=3600")
        }
        _ => return Ok(()),
    };
    let client = &victim.client;
    let url = format!("http://{}/v2/keys/ballast?noValueOnSuccess=true", client.address);
    let put = |form| client.agent.put(&url).content_type("application/x-www-form-urlencoded").send(form);
    let mut has_key = false;
    for _ in 0..WRITES_MAX {
        if victim.data_dir.join(file).exists() == must_exist {
            return Ok(());
        }
        // An election may fail some of the writes.
        has_key |= put(if has_key { form } else { &value })?.status().is_success();
    }
    bail!("{WRITES_MAX} large writes have neither created nor deleted {file} of {}", victim.name)
}
