// Uses the official Java client with the kubeconfig in KUBECONFIG, on the pod "files" in the namespace of the argument.

import io.kubernetes.client.openapi.apis.CoreV1Api;
import io.kubernetes.client.openapi.apis.EventsV1Api;
import io.kubernetes.client.util.Config;

public class Official {
    public static void main(String[] args) throws Exception {
        var client = Config.defaultClient();
        var pod = new CoreV1Api(client).readNamespacedPod("files", args[0]).execute();
        System.out.println("phase " + pod.getStatus().getPhase());
        var events = new EventsV1Api(client).listNamespacedEvent(args[0]).execute().getItems();
        System.out.println("events without a time " + events.stream().anyMatch(event -> event.getEventTime() == null));
        System.exit(0);
    }
}
