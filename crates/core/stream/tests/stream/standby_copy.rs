//! A standby's shard that follows a machine, through the changes between two points and through comparisons in turn.

use rivermark_commands::command::{AssignedRole, Role, Settings, StageMode, StandbyCommand};
use rivermark_commands::point::{KeyRange, KeySummary, Selection};
use rivermark_commands::{Batch, Command, NoBlobs, Outcome, PartBuilder, PartOutcome};
use rivermark_stream::delta::{self, Delta};
use rivermark_stream::invariants::check;
use rivermark_stream::{Machine, streams_with_sections_of};
use rivermark_types::{KeyPosition, SLOT_COUNT, SessionId, Slot, UnixMillis, versions};

use crate::fresh::AllFresh;
use crate::host::Host;

const EPOCH: u64 = 1;
/// Small pages split keys into steps, and edits into fragments.
const PAGE_BYTES: [usize; 4] = [40, 1 << 20, 300, 1 << 20];

pub struct StandbyCopy {
    pub machine: Machine,
    /// A replica that restarts, and so has its entries in files.
    cold: Host,
    previous: Option<Machine>,
    point: u64,
}

impl StandbyCopy {
    pub fn new(settings: Settings) -> Self {
        Self::at_version(settings, versions::POINTS)
    }

    pub fn at_version(settings: Settings, version: u32) -> Self {
        let cold = Host::new(streams_with_sections_of::<2>());
        let mut copy = Self { machine: cold.machine.clone(), cold, previous: None, point: 0 };
        copy.apply(0, Command::Configure(settings));
        copy.apply(0, Command::Version(version));
        copy.apply(0, Command::SetRole(AssignedRole { role: Role::Standby { follower: 7 }, epoch: EPOCH }));
        copy
    }

    /// Brings the copy to the state of `source`. Nothing may show before the swap, and what is staged must outlast a restart.
    pub fn follow(&mut self, source: &Machine, now: u64) {
        self.point += 1;
        let point = self.point;
        let before = summaries(&self.machine);
        let delta = match self.previous.replace(source.clone()).filter(|_| !point.is_multiple_of(3)) {
            Some(previous) => Delta::since(&previous, source, Selection::default()),
            None => Delta::compared(before.clone(), all_keys(), source, Selection::default()),
        };
        let mut delta = delta.deferring_arrivals(false).with_page_bytes(PAGE_BYTES[point as usize % 4]);
        for number in 0.. {
            let (page, is_last) = delta.next_page(&NoBlobs).expect("nothing is cold");
            let stage = StandbyCommand::Stage {
                epoch: EPOCH,
                point,
                mode: StageMode::Hidden,
                fragments: page.fragments,
            };
            assert_eq!(self.apply(now, stage.into()), Outcome::Done, "point {point}, page {number}");
            if number == point % 5 {
                self.cold.restart();
            }
            if is_last {
                break;
            }
        }
        assert_eq!(summaries(&self.machine), before);
        self.apply(now, StandbyCommand::Swap { point }.into());
        check(&self.machine, &NoBlobs).expect("the invariants hold of the copy");
        check(&self.cold.machine, &self.cold.files).expect("the invariants hold of its replica");
        assert_eq!(self.cold.machine.digest(), self.machine.digest(), "point {point}");
        assert_eq!(summaries(&self.machine), summaries(source), "point {point}");
    }

    /// Whether a copy at this version takes the keys of `source`.
    pub fn takes(version: u32, source: &Machine) -> bool {
        let delta = Delta::compared(Vec::new(), all_keys(), source, Selection::default());
        let (page, _) = delta.deferring_arrivals(false).next_page(&NoBlobs).expect("nothing is cold");
        let stage = StandbyCommand::Stage {
            epoch: EPOCH,
            point: 1,
            mode: StageMode::Hidden,
            fragments: page.fragments,
        };
        Self::at_version(Settings::default(), version).apply(0, stage.into()) == Outcome::Done
    }

    fn apply(&mut self, now: u64, command: Command) -> Outcome {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(&command);
        let batch = Batch { stamp: UnixMillis::new(now).into(), parts: vec![part.finish()] };
        let applied = self.machine.apply(&batch);
        self.cold.apply(&batch);
        let [PartOutcome::Applied(outcomes)] = &applied.parts[..] else {
            panic!("{command:?} is not applied")
        };
        outcomes[0].clone()
    }
}

fn all_keys() -> KeyRange {
    let last = Slot::new(SLOT_COUNT - 1).expect("a slot");
    KeyRange::Between(KeyPosition::START, KeyPosition::last_of_slot(last))
}

fn summaries(machine: &Machine) -> Vec<KeySummary> {
    delta::list(machine, &all_keys(), &Selection::default(), usize::MAX, &NoBlobs)
        .expect("nothing is cold")
        .listed
}
