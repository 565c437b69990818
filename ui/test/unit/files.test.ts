import assert from "node:assert/strict";
import { test } from "node:test";

import { downloadUrl } from "../../src/data/files.ts";
import { restorePath, sourcesOf, trailOf, undoOfTask } from "../../src/model/files.ts";

const FILE = { namespace: "shop", claim: "data", path: "/a b/c&d", from: "nightly" };

test("the live volume and all copies but standby copies can be browsed", () => {
  const copies = (["live", "standby", "backup"] as const).map((role) => ({ role, name: role, location: "a", time: 0 }));
  assert.deepEqual(sourcesOf(copies).map(({ from }) => from), ["", "backup"]);
});

test("a path is escaped in a download, and split into its directories", () => {
  assert.equal(downloadUrl({ ...FILE, from: "" }), "/stead/download?namespace=shop&claim=data&path=%2Fa+b%2Fc%26d");
  assert.deepEqual(trailOf(FILE.path).map(({ path }) => path), ["/a b", "/a b/c&d"]);
});

test("only a successful restore of a path offers an undo", () => {
  const restore = [...restorePath(FILE).args({}), "--yes"];
  const undo = undoOfTask({ arguments: restore, exitCode: 0 })?.args({}) ?? [];
  assert.deepEqual(undo, ["restore", "pvc/data", "--path", FILE.path, "--undo", "-n", "shop"]);
  assert.equal(undoOfTask({ arguments: restore, exitCode: 1 }), undefined);
  assert.equal(undoOfTask({ arguments: undo, exitCode: 0 }), undefined);
});
