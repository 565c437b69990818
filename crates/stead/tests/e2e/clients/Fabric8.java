// Uses fabric8's client with the kubeconfig in KUBECONFIG, on the pod "files" in the namespace of the argument.

import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import java.io.ByteArrayInputStream;

public class Fabric8 {
    public static void main(String[] args) throws Exception {
        try (KubernetesClient client = new KubernetesClientBuilder().build()) {
            var pod = client.pods().inNamespace(args[0]).withName("files");
            System.out.println("phase " + pod.get().getStatus().getPhase());
            var file = pod.file("/tmp/uploaded");
            System.out.println("uploaded " + file.upload(new ByteArrayInputStream(new byte[300_000])));
            try (var contents = file.read()) {
                System.out.println("downloaded " + contents.readAllBytes().length);
            }
            System.out.println("events " + !client.events().v1().events().inNamespace(args[0]).list().getItems().isEmpty());
        }
        System.exit(0);
    }
}
