import org.apache.zookeeper.server.watch.WatchManager;
import org.apache.zookeeper.server.watch.WatcherMode;

/** Makes a server take 100 ms to apply each write of {@code /slow-PID}, where PID is its own process id. */
public final class SlowWatches extends WatchManager {
    public SlowWatches() {
        addWatch("/slow-" + ProcessHandle.current().pid(), event -> delay(), WatcherMode.PERSISTENT);
    }

    private static void delay() {
        try {
            Thread.sleep(100);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
