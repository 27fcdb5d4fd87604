import com.google.gson.Gson;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import redis.clients.jedis.*;
import redis.clients.jedis.providers.SentineledConnectionProvider;

/** Runs the load of load.mjs through Jedis. Each line of input prints the outcomes so far. */
class Load {
    static final int WORKERS = 4;
    static final Duration PAUSE = Duration.ofMillis(10);
    static final AtomicIntegerArray rounds = new AtomicIntegerArray(WORKERS);
    static final Queue<String> failures = new ConcurrentLinkedQueue<>();

    public static void main(String[] addresses) {
        var nodes = Arrays.stream(addresses).map(HostAndPort::from).collect(Collectors.toSet());
        var password = System.getenv("PASSWORD");
        // The test inserts the guide's settings here.
        for (int index = 0; index < WORKERS; index++) {
            int worker = index;
            new Thread(() -> work(redis, worker)).start();
        }
        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            int port = provider.getCurrentMaster().getPort();
            System.out.println(new Gson().toJson(Map.of("port", port, "rounds", rounds, "failures", failures)));
        }
    }

    static void work(UnifiedJedis redis, int worker) {
        var id = UUID.randomUUID().toString();
        while (true) {
            int round = rounds.get(worker);
            var key = id + ":" + round % 50;
            try {
                redis.set(key, String.valueOf(round));
                if (!String.valueOf(round).equals(redis.get(key))) failures.add("stale read");
                if (redis.incr(id) <= round) failures.add("lost increment");
                rounds.incrementAndGet(worker);
            } catch (RuntimeException error) {
                failures.add(error.toString());
            }
            LockSupport.parkNanos(PAUSE.toNanos());
        }
    }
}
