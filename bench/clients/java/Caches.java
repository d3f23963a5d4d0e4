import java.lang.management.ManagementFactory;
import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.cache.TreeCacheEvent;
import org.apache.curator.retry.RetryOneTime;

/** Curator's caches of a tree. Caches tree HOST:PORT OPERATIONS */
final class Caches {
    private static final String TREE = "/bench/tree";

    private Caches() {}

    public static void main(String[] args) throws Exception {
        CuratorFramework client = connect(args[1]);
        long cpu = cpu();
        long began = System.nanoTime();
        treeCache(client);
        tell("cache_ms", (System.nanoTime() - began) / 1e6);
        tell("cache_cpu_us_per_node", (cpu() - cpu) / 1e3 / Integer.parseInt(args[2]));
        began = System.nanoTime();
        curatorCache(client);
        tell("second_cache_ms", (System.nanoTime() - began) / 1e6);
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    private static CuratorFramework connect(String server) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(server, 60_000, 15_000, new RetryOneTime(1000));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    private static void treeCache(CuratorFramework client) throws Exception {
        CountDownLatch ready = new CountDownLatch(1);
        TreeCache cache = TreeCache.newBuilder(client, TREE).build();
        cache.getListenable().addListener((framework, event) -> {
            if (event.getType() == TreeCacheEvent.Type.INITIALIZED) {
                ready.countDown();
            }
        });
        cache.start();
        ready.await();
        cache.close();
    }

    private static CuratorCache curatorCache(CuratorFramework client) throws Exception {
        CountDownLatch ready = new CountDownLatch(1);
        CuratorCache cache = CuratorCache.build(client, TREE);
        cache.listenable().addListener(CuratorCacheListener.builder().forInitialized(ready::countDown).build());
        cache.start();
        ready.await();
        return cache;
    }

    private static long cpu() {
        return ((com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean())
            .getProcessCpuTime();
    }

    private static void tell(String name, double value) {
        System.out.println(name + " " + value);
    }
}
