import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Stream;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;

/** Sends a command to the next node when one fails. Give each thread its own. */
final class Connection implements AutoCloseable {
    /** Longer than an election and than the worker's BLOCK, which take about a second each. */
    private static final int TIMEOUT_MS = 3000;
    /** Shorter than stream-idmp-duration (100 s), so that a repeated XADD is still recognized. */
    private static final Duration RETRY_FOR = Duration.ofSeconds(60);
    private static final Set<String> TRANSIENT = Set.of("CLUSTERDOWN", "TRYAGAIN", "LOADING", "TIMEOUT", "UNBLOCKED");
    private static final JedisClientConfig CONFIG = DefaultJedisClientConfig.builder()
            .connectionTimeoutMillis(TIMEOUT_MS)
            .socketTimeoutMillis(TIMEOUT_MS)
            // Without this, a read with BLOCK waits forever for a dead node.
            .blockingSocketTimeoutMillis(TIMEOUT_MS)
            .build();

    private final List<URI> urls;
    private int node;
    private Jedis client;

    Connection(String urls) {
        this.urls = Stream.of(urls.split(",")).map(URI::create).toList();
    }

    /** Retries a command. A failed command may have been applied, so it must be safe to repeat. */
    <T> T call(Function<Jedis, T> command) throws InterruptedException {
        long start = System.nanoTime();
        while (true) {
            try {
                if (client == null) {
                    client = new Jedis(urls.get(node), CONFIG);
                }
                return command.apply(client);
            } catch (JedisException error) {
                if (!isTransient(error)) {
                    throw error;
                }
                close();
                if (System.nanoTime() - start > RETRY_FOR.toNanos()) {
                    throw error;
                }
                System.err.println("trying the next node: " + error);
            }
            node = (node + 1) % urls.size();
            Thread.sleep(100);
        }
    }

    private static boolean isTransient(JedisException error) {
        // A timeout of the socket is a JedisConnectionException. Every error reply is a JedisDataException.
        return error instanceof JedisConnectionException
                || error instanceof JedisDataException && TRANSIENT.contains(error.getMessage().split(" ")[0]);
    }

    /** Closes the socket. The next command opens another. */
    @Override
    public void close() {
        try {
            if (client != null) {
                client.close();
            }
        } catch (JedisConnectionException ignored) {
            // Jedis could not flush a broken socket, and has closed it all the same.
        } finally {
            client = null;
        }
    }
}
