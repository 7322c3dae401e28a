//! Keeps a log output that blocks, such as an unread pipe, from blocking the member.
//!
//! tracing-appender has such a writer, but its flush reports a timeout on standard output, which may be the blocked pipe.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

const MAX_LINES: usize = 4_096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes one line in each write, and drops it if the output is too far behind.
#[derive(Clone)]
pub(crate) struct LogQueue {
    queue: mpsc::SyncSender<Item>,
    dropped: Arc<AtomicU64>,
}

enum Item {
    Line(Vec<u8>),
    Flush(mpsc::Sender<()>),
}

impl LogQueue {
    #[expect(clippy::disallowed_methods, reason = "only the real program has log outputs")]
    pub(crate) fn new(mut output: impl Write + Send + 'static) -> Self {
        let (queue, items) = mpsc::sync_channel(MAX_LINES);
        let dropped = Arc::<AtomicU64>::default();
        let count = dropped.clone();
        std::thread::spawn(move || {
            let mut reported = 0;
            for item in items {
                let total = count.load(Ordering::Relaxed);
                if total > reported
                    && writeln!(
                        output,
                        "dropped {} log lines, because this output was blocked or failed",
                        total - reported
                    )
                    .is_ok()
                {
                    reported = total;
                }
                match item {
                    Item::Line(line) => {
                        count.fetch_add(output.write_all(&line).is_err().into(), Ordering::Relaxed);
                    }
                    Item::Flush(done) => drop(done),
                }
            }
        });
        Self { queue, dropped }
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits until the queued lines are written, unless the output is blocked.
    pub(crate) fn drain(&self) {
        let (done, flushed) = mpsc::channel();
        if self.queue.try_send(Item::Flush(done)).is_ok() {
            let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Item::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
