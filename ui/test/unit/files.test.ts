import assert from "node:assert/strict";
import { test } from "node:test";

import { downloadUrl } from "../../src/data/files.ts";
import { trailOf } from "../../src/model/files.ts";

const FILE = { namespace: "shop", claim: "data", path: "/a b/c&d", from: "nightly" };

test("a path is escaped in a download, and split into its directories", () => {
  assert.equal(downloadUrl({ ...FILE, from: "" }), "/stead/download?namespace=shop&claim=data&path=%2Fa+b%2Fc%26d");
  assert.deepEqual(trailOf(FILE.path).map(({ path }) => path), ["/a b", "/a b/c&d"]);
});
