import assert from "node:assert/strict";
import { test } from "node:test";

import type { Finding } from "../../src/data/status.ts";
import { Store } from "../../src/data/store.ts";
import { groupFindings, objectKey, StatusIndex } from "../../src/model/findings.ts";
import { linkOf } from "../../src/model/links.ts";
import { workloadsOf } from "../../src/model/workload.ts";

const WEB = { namespace: "shop", object: "deployment/web" };

test("findings with the same message share an entry", () => {
  const unprotected = { category: "unprotected", message: "has no backup", namespace: "shop" } as const;
  const findings: Finding[] = [
    { ...unprotected, object: "statefulset/db", command: "stead protect sts/db" },
    { category: "advice", message: "no alerts are sent", command: "stead alerts add" },
    { ...unprotected, object: "deployment/web", command: "stead protect deploy/web" },
  ];
  assert.deepEqual(groupFindings(findings), [[findings[0], findings[2]], [findings[1]]]);
});

test("an object has its own findings and those that affect it, however its kind is written", () => {
  const base = { category: "broken", namespace: "shop", message: "", command: "" } as const;
  const findings: Finding[] = [
    { ...base, object: "service/web", affects: [WEB] }, { ...base, object: "pvc/data" },
    { ...base, object: "deployment/web", affects: [WEB] }, { ...base, object: "cluster.postgresql.cnpg.io/pg" },
  ];
  const status = new StatusIndex({ workloadsWithData: 0, backedUp: 0, data: [], findings, starting: [] });
  const of = (namespace: string, ...objects: string[]) =>
    status.findingsOf(objects.map((object) => objectKey({ namespace, object }))).map(({ object }) => object);
  assert.deepEqual(of("shop", "Deployment/web", "persistentvolumeclaim/data"), ["service/web", "pvc/data", "deployment/web"]);
  assert.deepEqual(of("shop", "Cluster/pg"), ["cluster.postgresql.cnpg.io/pg"]);
  assert.deepEqual(of("blog", "deployment/web"), []);
});

test("every object of a finding leads to a page that shows the finding", () => {
  const store = new Store((flush) => flush());
  store.replace("deployments", [{ metadata: { namespace: "shop", name: "web", uid: "web" } }]);
  const cases: [Parameters<typeof linkOf>[0], string | undefined][] = [
    [WEB, "#/shop/deployment/web"],
    [{ namespace: "shop", object: "service/front", affects: [WEB] }, "#/shop/deployment/web"],
    [{ namespace: "shop", object: "pod/web-a", affects: [WEB] }, "#/shop/deployment/web/web-a"],
    [{ namespace: "shop", object: "persistentvolumeclaim/data", affects: [WEB] }, "#/shop/pvc/data"],
    [{ namespace: "shop", object: "secret/db" }, "#/shop"],
    [{ object: "node/a", affects: [WEB] }, "#/?node=a"],
    [{}, undefined],
  ];
  for (const [subject, link] of cases) assert.equal(linkOf(subject, workloadsOf(store, 0)), link);
});
