//! Faults of a whole node.

use std::error::Error;
use std::thread::JoinHandle;
use std::time::Duration;

use testbed::cluster::{Partition, Worker};

use crate::chaos::RunLog;
use crate::chaos::plan::NodeFault;

#[derive(Debug)]
pub(super) struct DisruptedNode {
    worker: Worker,
    fault: NodeFault,
    /// The running drain, which returns whether it evicted all pods.
    drain: Option<JoinHandle<bool>>,
}

impl DisruptedNode {
    pub(super) fn disrupt(
        worker: Worker,
        fault: NodeFault,
        seconds: u32,
    ) -> Result<Self, Box<dyn Error>> {
        let mut drain = None;
        match fault {
            NodeFault::PowerOff => worker.power_off()?,
            NodeFault::Lose => worker.lose()?,
            NodeFault::Isolate => worker.partition(Partition::All)?,
            NodeFault::Partition => worker.partition(Partition::Nodes)?,
            NodeFault::Drain => {
                let (worker, timeout) = (worker.clone(), Duration::from_secs(seconds.into()));
                drain = Some(std::thread::spawn(move || worker.drain(timeout).is_ok()));
            }
        }
        Ok(Self {
            worker,
            fault,
            drain,
        })
    }

    pub(super) fn heal(&mut self, log: &mut RunLog) -> Result<(), Box<dyn Error>> {
        // The disruption budget may rightly block a drain while another member is down.
        if self
            .drain
            .take()
            .is_some_and(|it| !it.join().unwrap_or(false))
        {
            log.say("  the drain did not finish");
        }
        match self.fault {
            NodeFault::PowerOff | NodeFault::Lose => self.worker.power_on()?,
            NodeFault::Isolate | NodeFault::Partition => self.worker.heal()?,
            NodeFault::Drain => self.worker.uncordon()?,
        }
        Ok(())
    }
}
