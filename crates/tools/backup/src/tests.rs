//! From a machine through a file into another machine, without a cluster.

#[path = "../../../core/stream/tests/stream/model/commands.rs"]
mod commands;
mod damage;
mod files;
#[path = "../../../core/stream/tests/stream/fresh.rs"]
mod fresh;
mod history;
#[path = "../../../core/stream/tests/stream/host.rs"]
mod host;
mod loading;
mod resharding;
mod round_trip;

use std::io::Write;

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::command::{Load, MissingKey, NewEntryId, Settings, XAdd};
use rivermark_commands::query::{DeadlineForm, TimeToLive};
use rivermark_commands::{Batch, Blobs, Command, Fields, NoBlobs, Outcome, PartBuilder, PartOutcome, Query};
use rivermark_stream::Machine;
use rivermark_stream::invariants::check;
use rivermark_types::{SessionId, StreamKey, UnixMillis};

use self::commands::key_of;
use self::fresh::AllFresh;
use crate::chain::Chain;
use crate::loads::{LOAD_BYTES_TARGET, Target};
use crate::packing::cut;
use crate::reader::BackupFile;
use crate::writer::{BackupSource, Writer};

const NOW: UnixMillis = UnixMillis::new(100);

fn apply(machine: &mut Machine, commands: impl IntoIterator<Item = Command>) -> Vec<Outcome> {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    for command in commands {
        part.push(&command);
    }
    let mut applied = machine.apply(&Batch { stamp: NOW.into(), parts: vec![part.finish()] });
    check(machine, &NoBlobs).expect("the invariants hold");
    let Some(PartOutcome::Applied(outcomes)) = applied.parts.pop() else { panic!("not applied") };
    outcomes
}

fn load(machine: &mut Machine, load: &Load) -> Outcome {
    apply(machine, [Command::Load(load.clone())]).remove(0)
}

/// A machine with small blocks.
fn machine_after(commands: impl IntoIterator<Item = Command>) -> Machine {
    let mut machine = Machine::new(Settings { block_entries_max: 3, ..Settings::default() });
    apply(&mut machine, commands);
    machine
}

fn xadd(stream: usize, value: &[u8]) -> Command {
    let fields = Fields::from_pairs([(&b"f"[..], value)]);
    Command::XAdd(XAdd {
        key: key_of(stream),
        missing_key: MissingKey::Create,
        trim: None,
        id: NewEntryId::Auto,
        fields,
    })
}

fn finished(mut writer: Writer<Vec<u8>>) -> Vec<u8> {
    writer
        .finish(&BackupSource {
            is_one_instant: true,
            torn: Default::default(),
            moment: NOW,
            topology: Topology::default(),
            missing_shards: Vec::new(),
        })
        .expect("in memory");
    writer.out
}

fn back_up(machine: &Machine, id: u64, since: Option<&Vec<u8>>) -> Vec<u8> {
    back_up_with(machine, &NoBlobs, id, since).expect("in memory")
}

fn back_up_with(
    machine: &Machine,
    blobs: &dyn Blobs,
    id: u64,
    since: Option<&Vec<u8>>,
) -> std::io::Result<Vec<u8>> {
    let parent = since.map(|bytes| open(bytes).expect("a backup"));
    let known = parent.as_ref().map(|parent| parent.catalog().expect("a catalog")).unwrap_or_default();
    let mut writer = Writer::new(Vec::new(), id, parent.map(|parent| parent.lineage()).unwrap_or_default());
    cut(
        machine.snapshot().stream_images(),
        known.streams().map(|listed| listed.expect("in memory")),
        blobs,
        &mut |piece| writer.add(0, &piece).map(drop),
    )?;
    Ok(finished(writer))
}

fn open(bytes: &[u8]) -> anyhow::Result<BackupFile> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    BackupFile::of("FILE".to_owned(), file)
}

fn checked(files: &[Vec<u8>]) -> anyhow::Result<Chain> {
    let chain = Chain::of(files.iter().map(|bytes| open(bytes)).collect::<Result<_, _>>()?)?;
    chain.check(chain.latest().catalog()?.streams(), 0)?;
    Ok(chain)
}

fn loads(chain: &Chain, bytes_target: usize, mut held: impl FnMut(&Load) -> u64) -> Vec<Load> {
    let mut loads = Vec::new();
    for listed in chain.latest().catalog().expect("a catalog").streams() {
        let listed = listed.expect("in memory");
        let mut target = Target::new(&listed, b"");
        target.held = held(&target.probe());
        loads.extend(
            target.loads(bytes_target, |span| chain.records(span)).map(|load| load.expect("checked")),
        );
    }
    loads
}

fn restored(files: &[Vec<u8>]) -> Machine {
    machine_after(
        loads(&checked(files).expect("intact"), LOAD_BYTES_TARGET, |_| 0).into_iter().map(Command::Load),
    )
}

/// Lists every key with its dump and its deadline.
fn contents(machine: &Machine) -> Vec<(StreamKey, [Outcome; 2])> {
    let describe = |key: StreamKey| {
        let deadline = Query::TimeToLive(TimeToLive { key: key.clone(), form: DeadlineForm::MillisLeft });
        let answers = [Query::Dump(key.clone()), deadline].map(|query| machine.query(NOW, &query));
        (key, answers)
    };
    machine.snapshot().stream_images().map(|stream| describe(stream.key)).collect()
}

/// Bytes that do not compress.
fn noise(seed: u64, length: usize) -> Bytes {
    use rand::{Rng, SeedableRng};
    let mut bytes = vec![0; length];
    rand::rngs::SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes.into()
}
