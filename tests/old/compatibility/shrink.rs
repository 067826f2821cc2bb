//! Reduces a program to the steps that are needed for its difference.

/// Removes steps, then parts of steps (`smaller`), as long as the servers still differ. Returns the remaining
/// program and its difference.
///
/// # Errors
/// Errors of `differs`, which plays a program.
pub async fn shrink<S: Clone, D, E>(
    mut program: Vec<S>,
    mut difference: D,
    smaller: impl Fn(&S) -> Vec<S>,
    mut differs: impl AsyncFnMut(&[S]) -> Result<Option<D>, E>,
) -> Result<(Vec<S>, D), E> {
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
    use crate::compatibility::differential::{draw, request::Step};

    #[test]
    fn shrinking_keeps_only_the_necessary_steps() {
        let program = draw::program(1, 1);
        let needed = [program[7].clone(), program[31].clone()];
        let differs = async |tried: &[Step]| {
            Ok::<_, ()>(needed.iter().all(|step| tried.contains(step)).then_some(tried.len()))
        };
        let shrunk =
            futures::executor::block_on(shrink(program.clone(), program.len(), Step::smaller, differs));
        assert_eq!(shrunk, Ok((needed.to_vec(), 2)));
    }
}
