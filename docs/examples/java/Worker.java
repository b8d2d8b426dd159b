import java.util.List;
import java.util.Map;
import java.util.UUID;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.params.XAutoClaimParams;
import redis.clients.jedis.params.XReadGroupParams;
import redis.clients.jedis.resps.StreamEntry;

/** Processes each order of a stream at least once, including those that another worker left unfinished. */
final class Worker {
    private static final String STREAM = Environment.STREAM;
    private static final String GROUP = "workers";
    private static final String CONSUMER = "worker-" + UUID.randomUUID();
    private static final StreamEntryID START = new StreamEntryID(0, 0);
    /** Longer than a batch of ten orders takes, or other workers claim orders that are still in progress. */
    private static final long CLAIM_IDLE_MS = Long.parseLong(Environment.get("CLAIM_IDLE_MS", "5000"));

    /** Put your work here. It must be safe to repeat, because a worker can die between this call and its XACK. */
    private static void process(Map<String, String> order) {
        System.out.println("processed " + order.get("order_id"));
    }

    public static void main(String[] args) throws InterruptedException {
        var stop = Environment.stopOnSignal();
        try (var connection = new Connection(Environment.URLS)) {
            createGroup(connection);
            StreamEntryID cursor = START;
            while (!stop.get()) {
                // An entry stays pending if its worker died, or if the reply that delivered it was lost.
                var claimed = claimIdle(connection, cursor);
                cursor = claimed.getKey();
                List<StreamEntry> entries = claimed.getValue().isEmpty() ? readNew(connection) : claimed.getValue();
                for (StreamEntry entry : entries) {
                    process(entry.getFields());
                    connection.call(jedis -> jedis.xack(STREAM, GROUP, entry.getID()));
                }
            }
        }
    }

    private static void createGroup(Connection connection) throws InterruptedException {
        boolean makeStream = true;
        try {
            connection.call(jedis -> jedis.xgroupCreate(STREAM, GROUP, START, makeStream));
        } catch (JedisDataException error) {
            if (!error.getMessage().startsWith("BUSYGROUP")) {
                throw error;
            }
        }
    }

    /** Returns the next cursor and the claimed entries. */
    private static Map.Entry<StreamEntryID, List<StreamEntry>> claimIdle(Connection connection, StreamEntryID cursor)
            throws InterruptedException {
        var batch = XAutoClaimParams.xAutoClaimParams().count(10);
        return connection.call(jedis -> jedis.xautoclaim(STREAM, GROUP, CONSUMER, CLAIM_IDLE_MS, cursor, batch));
    }

    private static List<StreamEntry> readNew(Connection connection) throws InterruptedException {
        var batch = XReadGroupParams.xReadGroupParams().count(10).block(1000);
        var undelivered = Map.of(STREAM, StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
        var streams = connection.call(jedis -> jedis.xreadGroup(GROUP, CONSUMER, batch, undelivered));
        return streams == null ? List.of() : streams.get(0).getValue();
    }
}
