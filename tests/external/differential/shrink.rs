//! Reduces a program to the steps that are needed for its difference.

use anyhow::Result;

/// Removes steps, then parts of steps (`smaller`), as long as the servers still differ. Returns the remaining
/// program and its difference.
///
/// # Errors
/// Errors of `differs`, which plays a program.
pub async fn shrink<S: Clone, D>(
    mut program: Vec<S>,
    mut difference: D,
    smaller: impl Fn(&S) -> Vec<S>,
    mut differs: impl AsyncFnMut(&[S]) -> Result<Option<D>>,
) -> Result<(Vec<S>, D)> {
    let mut size = program.len().div_ceil(2);
    while size > 0 {
        let (mut at, before) = (0, program.len());
        while at < program.len() {
            let mut shorter = program.clone();
            shorter.drain(at..(at + size).min(program.len()));
            match differs(&shorter).await? {
                Some(still) => (program, difference) = (shorter, still),
                None => at += size,
            }
        }
        // Removing one step may have made another one unnecessary.
        if size > 1 || program.len() == before {
            size /= 2;
        }
    }
    let mut at = 0;
    'steps: while at < program.len() {
        for smaller in smaller(&program[at]) {
            let mut simpler = program.clone();
            simpler[at] = smaller;
            if let Some(still) = differs(&simpler).await? {
                (program, difference) = (simpler, still);
                continue 'steps;
            }
        }
        at += 1;
    }
    Ok((program, difference))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::differential::{draw, request::Step};

    #[tokio::test]
    async fn shrinking_keeps_only_the_necessary_steps() -> Result<()> {
        let program = draw::program(1, 1, false);
        let needed = [program[7].clone(), program[31].clone()];
        let differs =
            async |tried: &[Step]| Ok(needed.iter().all(|step| tried.contains(step)).then_some(tried.len()));
        let shrunk = shrink(program.clone(), program.len(), Step::smaller, differs).await?;
        assert_eq!(shrunk, (needed.to_vec(), 2));
        Ok(())
    }
}
