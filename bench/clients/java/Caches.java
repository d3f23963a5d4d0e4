import java.lang.management.ManagementFactory;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.cache.TreeCacheEvent;
import org.apache.curator.retry.RetryOneTime;

/**
 * One of Curator's caches of a tree. Caches tree HOST:PORT OPERATIONS FLAVOUR
 *
 * <p>The flavours `curator-cache` and `tree-cache` measure the first cache of a new JVM.
 * `curator-cache-warm` first fills and closes some caches, so that the JVM has compiled their code.
 * TreeCache has no such flavour: closing it leaves the removal of its many watches to the
 * background.
 */
final class Caches {
    private static final String TREE = "/bench/tree";
    private static final int DATA_BYTES = 100;

    /** The first fill makes the code hot; the second gives the JIT compiler time to catch up. */
    private static final int WARM_UP_FILLS = 2;

    private Caches() {}

    public static void main(String[] args) throws Exception {
        CuratorFramework client = connect(args[1]);
        String flavour = args[3];
        if (flavour.equals("curator-cache-warm")) {
            warmUp(client);
        }
        long cpu = cpu();
        long began = System.nanoTime();
        long nodes = flavour.equals("tree-cache") ? treeCache(client) : fill(CuratorCache.build(client, TREE));
        tell("cache_ms", (System.nanoTime() - began) / 1e6);
        tell("cache_cpu_us_per_node", (cpu() - cpu) / 1e3 / nodes);
        tell("nodes", nodes);
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    private static CuratorFramework connect(String server) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(server, 60_000, 15_000, new RetryOneTime(1000));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    private static void warmUp(CuratorFramework client) throws Exception {
        for (int i = 0; i < WARM_UP_FILLS; i++) {
            try (CuratorCache cache = CuratorCache.build(client, TREE)) {
                fill(cache);
            }
            // Replies arrive in order, so this waits for the request that removes the cache's watch.
            client.checkExists().forPath(TREE);
        }
    }

    /** Returns how many nodes the cache has announced, with their data, when it reports ready. */
    private static long treeCache(CuratorFramework client) throws Exception {
        CompletableFuture<Long> ready = new CompletableFuture<>();
        AtomicLong nodes = new AtomicLong();
        TreeCache cache = TreeCache.newBuilder(client, TREE).build();
        cache.getListenable().addListener((framework, event) -> {
            if (event.getType() == TreeCacheEvent.Type.NODE_ADDED) {
                count(event.getData(), nodes);
            } else if (event.getType() == TreeCacheEvent.Type.INITIALIZED) {
                ready.complete(nodes.get());
            }
        });
        cache.start();
        return ready.get();
    }

    /** As {@link #treeCache}. */
    private static long fill(CuratorCache cache) throws Exception {
        CompletableFuture<Long> ready = new CompletableFuture<>();
        AtomicLong nodes = new AtomicLong();
        cache.listenable().addListener(CuratorCacheListener.builder()
            .forCreates(node -> count(node, nodes))
            .forInitialized(() -> ready.complete(nodes.get()))
            .build());
        cache.start();
        return ready.get();
    }

    private static void count(ChildData node, AtomicLong nodes) {
        if (node.getData().length == DATA_BYTES) {
            nodes.incrementAndGet();
        }
    }

    private static long cpu() {
        return ((com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean())
            .getProcessCpuTime();
    }

    private static void tell(String name, double value) {
        System.out.println(name + " " + value);
    }
}
