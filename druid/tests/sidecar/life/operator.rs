//! Simulates the operator: scale-out, scale-in, and recovery through orders in the member Leases.

use druid_sidecar_core::recovery::{Instruction, MemberData, Order, OrderProgress, OrderReport};

use super::cluster::TestCluster;

impl TestCluster {
    /// Scales out to three members. Member `late` starts last.
    pub(super) fn grow(&mut self, late: usize) -> Result<(), String> {
        // Three empty members do not restore a backup automatically.
        if !self.intact[0] {
            self.check()?;
        }
        // Members that can be asked for nothing but their Leases have to find it there.
        self.leases.go_away(false);
        self.start(0);
        self.until("its Lease says that it ran", |it| {
            let holds = it.leases.has_holder("a-0");
            holds.then_some(()).ok_or_else(|| "not yet".to_owned())
        })?;
        self.stop(0);
        self.size = 3;
        self.intact = [true, false, false];
        self.mount();
        for member in 1..4 {
            self.start((late + member) % 3);
        }
        Ok(())
    }

    /// Scales in: hibernates, then resumes the first member as a single-member cluster.
    pub(super) fn shrink(&mut self) -> Result<(), String> {
        self.writer.pause(true);
        // Ensures that the first member has all writes.
        self.check()?;
        self.each(Self::kill);
        for member in [1, 2] {
            self.empty(member);
            self.leases.forget(&format!("a-{member}"));
        }
        self.size = 1;
        self.mount();
        self.found(None)?;
        self.writer.pause(false);
        Ok(())
    }

    /// Only one volume is left; of a single member, not even that.
    pub(super) fn recover(&mut self, survivor: usize) -> Result<(), String> {
        self.check()?;
        if self.size == 1 {
            return Ok(());
        }
        self.each(Self::kill);
        self.writer.pause(true);
        for member in (0..self.size).filter(|it| *it != survivor) {
            self.empty(member);
        }
        let seed = self.found(self.covered())?;
        for member in (0..self.size).filter(|it| *it != seed) {
            self.instruct(member, Some(Order::Join));
        }
        self.writer.pause(false);
        self.check()?;
        self.each(|it, member| it.instruct(member, None));
        Ok(())
    }

    /// Recovers from the most up-to-date member, or from the backup if its revision `covered` is later. Returns the
    /// chosen member.
    fn found(&mut self, covered: Option<i64>) -> Result<usize, String> {
        self.tasks += 1;
        self.each(|it, member| it.instruct(member, Some(Order::Hold)));
        self.each(Self::start);
        let mut all = Vec::new();
        self.until("all members report their data", |it| {
            all = (0..it.size)
                .map(|member| it.holds(member))
                .collect::<Result<_, _>>()?;
            Ok(())
        })?;
        let best = all.iter().enumerate().max_by_key(|(_, it)| **it);
        let (seed, (_, _, revision)) = best.ok_or("there are no members")?;
        let order = if covered > Some(*revision) {
            Order::Restore
        } else {
            Order::Fork
        };
        self.writer.lose_after(covered.unwrap_or(0).max(*revision));
        self.instruct(seed, Some(order));
        self.until("the first serves", |it| {
            let course = it.course(seed);
            let serves = course == Some(OrderProgress::Done) && it.pods.members[seed].is_ready();
            serves
                .then_some(())
                .ok_or_else(|| format!("{order}: {course:?}"))
        })?;
        self.instruct(seed, None);
        Ok(seed)
    }

    /// Sets or clears a member's order.
    fn instruct(&self, member: usize, order: Option<Order>) {
        let instruction = order.map(|order| Instruction::new(&format!("t{}", self.tasks), order));
        self.leases
            .instruct(&format!("a-{member}"), instruction.as_ref());
    }

    fn course(&self, member: usize) -> Option<OrderProgress> {
        Some(OrderReport::from_lease(&self.leases.of(&format!("a-{member}")))?.progress)
    }

    /// Returns the term, index and revision of a member's data.
    fn holds(&self, member: usize) -> Result<(u64, u64, i64), String> {
        match self.course(member) {
            Some(OrderProgress::Holds { data }) => Ok(match data {
                MemberData::Nothing | MemberData::Broken { .. } => (0, 0, 0),
                MemberData::Data {
                    term,
                    index,
                    revision,
                    ..
                } => (term, index, revision),
            }),
            other => Err(format!("a-{member}: {other:?}")),
        }
    }
}
