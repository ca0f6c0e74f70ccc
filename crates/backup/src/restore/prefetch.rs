//! Opens objects ahead of their turn. A day of backups has thousands of small deltas, so a restore that requests one at
//! a time mostly waits for the store.

use std::collections::VecDeque;
use std::ops::ControlFlow;

const MAX_OBJECTS: usize = 16;
/// The total size of the objects that are opened ahead. An object that is larger, or of unknown size, waits for its turn.
const MAX_BYTES: u64 = 8 << 20;

/// Calls `open` for several objects concurrently, and passes the results to `each` in order, until it breaks. Each
/// object is paired with its size.
pub(super) fn in_order<O: Send, T: Send>(
    objects: impl Iterator<Item = (O, Option<u64>)>,
    open: impl Fn(O) -> T + Sync,
    mut each: impl FnMut(T) -> ControlFlow<()>,
) {
    let sized =
        objects.map(|(object, bytes)| (object, bytes.map_or(MAX_BYTES, |it| it.min(MAX_BYTES))));
    let (mut waiting, open) = (sized.peekable(), &open);
    std::thread::scope(|scope| {
        let (mut opening, mut held) = (VecDeque::new(), 0);
        loop {
            while opening.len() < MAX_OBJECTS
                && let Some((object, bytes)) =
                    waiting.next_if(|(_, bytes)| held + bytes <= MAX_BYTES)
            {
                held += bytes;
                opening.push_back((scope.spawn(move || open(object)), bytes));
            }
            let Some((thread, bytes)) = opening.pop_front() else {
                return;
            };
            held -= bytes;
            let opened = thread
                .join()
                .unwrap_or_else(|it| std::panic::resume_unwind(it));
            if each(opened).is_break() {
                return;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn small_objects_are_opened_concurrently_and_used_in_order() {
        let all_are_opening = Barrier::new(MAX_OBJECTS);
        let open = |number| {
            all_are_opening.wait();
            number
        };
        let mut used = Vec::new();
        in_order((0..MAX_OBJECTS).map(|it| (it, Some(1000))), open, |it| {
            used.push(it);
            ControlFlow::Continue(())
        });
        assert_eq!(used, (0..MAX_OBJECTS).collect::<Vec<_>>());
    }

    #[test]
    fn prefetching_is_bounded_and_ends_with_a_break() {
        for (bytes, expected) in [
            (Some(1), MAX_OBJECTS),
            (Some(MAX_BYTES / 2), 2),
            (Some(u64::MAX), 1),
            (None, 1),
        ] {
            let opened = AtomicUsize::new(0);
            let open = |()| opened.fetch_add(1, Ordering::Relaxed);
            let objects = std::iter::repeat_n(((), bytes), 100);
            in_order(objects, open, |_| ControlFlow::Break(()));
            assert_eq!(opened.into_inner(), expected, "{bytes:?}");
        }
    }
}
