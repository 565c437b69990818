import assert from "node:assert/strict";
import { test } from "node:test";

import type { EndpointSlice, Service } from "../../src/data/objects.ts";
import { connectionsOf } from "../../src/model/service.ts";

const POD = { metadata: { name: "db-0", labels: { app: "db" } }, status: { podIP: "10.0.0.2" } };
const SLICE: EndpointSlice = {
  metadata: { name: "db-x", labels: { "kubernetes.io/service-name": "db" } },
  endpoints: [{ addresses: ["10.0.0.2"] }], ports: [{ port: 5432 }],
};

function connect(spec: Service["spec"], slices = [SLICE]) {
  return connectionsOf({ pods: [POD], template: undefined }, [{ metadata: { name: "db", namespace: "shop" }, spec }], slices)[0];
}

test("a Service has addresses for pods, the network and the user's machine", () => {
  const ports = [{ port: 80, nodePort: 30080 }, { port: 80, protocol: "UDP" }];
  assert.deepEqual(connect({ type: "NodePort", selector: { app: "db" }, externalIPs: ["2001:db8::1"], ports }), {
    name: "db", type: "NodePort", targets: ["db-0"], internal: ["db.shop.svc:80"],
    external: ["[2001:db8::1]:80"], nodePorts: [30080], portForward: ["port-forward", "svc/db", "8080:80", "-n", "shop"],
  });
});

test("a Service without a selector is found through its endpoints", () => {
  assert.deepEqual(connect({ ports: [{ port: 6000 }] })?.portForward, ["port-forward", "pod/db-0", "5432", "-n", "shop"]);
  assert.equal(connect({}, []), undefined);
  assert.equal(connect({ selector: { app: "db", tier: "other" } }, []), undefined);
});

test("a headless Service is reached on the pod's port", () => {
  assert.deepEqual(connect({ clusterIP: "None", ports: [{ port: 80 }] })?.internal, ["db.shop.svc:5432"]);
});
