import assert from "node:assert/strict";
import { test } from "node:test";

import type { Finding } from "../../src/data/status.ts";
import { groupFindings } from "../../src/model/findings.ts";

test("findings with the same message share an entry", () => {
  const unprotected = { category: "unprotected", message: "has no backup", namespace: "shop" } as const;
  const findings: Finding[] = [
    { ...unprotected, object: "statefulset/db", command: "stead protect sts/db" },
    { category: "advice", message: "no alerts are sent", command: "stead alerts add" },
    { ...unprotected, object: "deployment/web", command: "stead protect deploy/web" },
  ];
  assert.deepEqual(groupFindings(findings).map(({ subject, command }) => [subject, command]), [
    ["statefulset/db (shop), deployment/web (shop)", "stead protect sts/db"],
    ["Cluster", "stead alerts add"],
  ]);
});
