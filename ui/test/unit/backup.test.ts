import assert from "node:assert/strict";
import { test } from "node:test";

import { lastBackup } from "../../src/model/backup.ts";

test("the last backup is shown only for the set that was backed up", () => {
  const read = (text: string) =>
    lastBackup({ metadata: { name: "db", uid: "a", annotations: { "stead.dev/last-backup": text } } });
  const backup = { id: "5d0c1a2f", time: "2026-01-02T03:15:00Z" };
  assert.deepEqual(read(JSON.stringify({ ...backup, uid: "a" })), backup);
  for (const text of [JSON.stringify({ ...backup, uid: "b" }), `{"uid": "a", "id": 1}`, "null", "{"]) {
    assert.equal(read(text), undefined, text);
  }
});
