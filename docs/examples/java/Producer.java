import java.util.Map;
import java.util.UUID;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.params.XAddParams;

/** Adds orders to a stream, each exactly once, until it is stopped or has added COUNT: Producer [COUNT]. */
final class Producer {
    private static final String STREAM = Environment.STREAM;

    public static void main(String[] args) throws InterruptedException {
        var stop = Environment.stopOnSignal();
        long count = args.length > 0 ? Long.parseLong(args[0]) : Long.MAX_VALUE;
        try (var connection = new Connection(Environment.URLS)) {
            for (long added = 0; added < count && !stop.get(); added++) {
                String orderId = UUID.randomUUID().toString();
                // Every attempt has the same two names after IDMP, so only one of them adds an entry.
                var once = XAddParams.xAddParams().idmp(orderId, "placed");
                StreamEntryID entryId = connection.call(jedis -> jedis.xadd(STREAM, once, Map.of("order_id", orderId)));
                System.out.println("stored " + orderId + " as " + entryId);
                Thread.sleep(50);
            }
        }
    }
}
