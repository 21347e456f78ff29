// SPDX-License-Identifier: Apache-2.0

import java.util.concurrent.*;
import org.apache.zookeeper.*;
import org.apache.zookeeper.client.ZKClientConfig;

/** For each pair of an address and a section of the JAAS file, or "-", prints who the client is and whether it may read /private. */
public class SaslProbe {
    public static void main(String[] args) throws Exception {
        for (int i = 0; i < args.length; i += 2) {
            System.out.println(probe(args[i], args[i + 1]));
        }
    }

    static String probe(String address, String section) throws Exception {
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, String.valueOf(!section.equals("-")));
        config.setProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY, section);
        BlockingQueue<Watcher.Event.KeeperState> states = new LinkedBlockingQueue<>();
        try (ZooKeeper zk = new ZooKeeper(address, 30000, e -> states.add(e.getState()), config)) {
            states.take(); // connected
            if (!section.equals("-") && states.take() != Watcher.Event.KeeperState.SaslAuthenticated) {
                return "rejected";
            }
            String result = "read";
            try {
                zk.getData("/private", false, null);
            } catch (KeeperException.NoAuthException e) {
                result = "denied";
            } catch (KeeperException.SessionClosedRequireAuthException e) {
                return "rejected";
            }
            return result + (zk.whoAmI().stream().anyMatch(id -> id.getAuthScheme().equals("sasl")) ? " with sasl" : "");
        }
    }
}
