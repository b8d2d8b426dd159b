// Writes with node-redis' cluster client and reads everything back: `node writer.js PORT KEY STREAMS ROUNDS`.
//
// Prints `half` halfway through, so that its caller can disturb the cluster, and at the end what it read, as
// JSON. A command that a dying connection did not answer is repeated, as programs do; IDMP tells a repetition
// from a new entry.
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');
const { createCluster } = require('redis');

const [port, key, streams, rounds] = [process.argv[2], process.argv[3], Number(process.argv[4]), Number(process.argv[5])];
const PASSING = /^(LOADING|CLUSTERDOWN|TRYAGAIN|TIMEOUT) /;
const ATTEMPTS_MAX = 600;

async function persist(command) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await command();
    } catch (error) {
      const fromServer = error.constructor.name === 'ReplyError' || /^[A-Z]+ /.test(error.message);
      if ((fromServer && !PASSING.test(error.message)) || attempt === ATTEMPTS_MAX) throw error;
      await sleep(100);
    }
  }
}

async function main() {
  const client = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] });
  client.on('error', () => {}); // Lost connections are reopened, and commands report their own errors.
  await client.connect();
  const names = Array.from({ length: streams }, (_, number) => `${key}:${number}`);
  for (let round = 0; round < rounds; round++) {
    if (round === rounds / 2) console.log('half');
    await Promise.all(names.map((name) => {
      const words = ['XADD', name, 'IDMP', 'producer', String(round), '*', 'n', String(round)];
      return persist(() => client.sendCommand(name, false, words));
    }));
  }
  const read = {};
  for (const name of names) {
    const entries = await persist(() => client.xRange(name, '-', '+'));
    read[name] = entries.map((entry) => Number(entry.message.n));
  }
  // A consumer, with the client's own commands.
  const [first] = names;
  await persist(() => client.xGroupCreate(first, 'group', '0'));
  const delivered = await persist(() =>
    client.xReadGroup('group', 'consumer', { key: first, id: '>' }, { COUNT: rounds, BLOCK: 1000 }));
  const ids = delivered[0].messages.map((message) => message.id);
  const acknowledged = await persist(() => client.xAck(first, 'group', ids));
  console.log(JSON.stringify({ masters: client.getMasters().length, read, acknowledged }));
  await client.disconnect();
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
