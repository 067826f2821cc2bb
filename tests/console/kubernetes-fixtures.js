// Checks that the console decodes the protobuf of each kind in the test data of k8s.io/api to the JSON beside it.
//
//   node kubernetes-fixtures.js REPOSITORY

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { download } from './kubernetes-schema.js';

const inConsole = (name) => resolve(process.argv[2], 'web/console', name);
const { decodeKubernetes, isSecret, objectTitle } = await import(inConsole('kubernetes.js'));
const schema = JSON.parse(readFileSync(inConsole('kubernetes.json')));
const decoded = (bytes) => JSON.parse(JSON.stringify(decodeKubernetes(bytes, schema, false)));

const folder = `${download('api')}/testdata/HEAD`;
// A WatchEvent has no kind, and is never stored.
const names = readdirSync(folder).filter((name) => name.endsWith('.pb') && !name.includes('WatchEvent'));
assert.ok(names.length > 150, `${folder} has too few kinds`);
for (const name of names) {
  const [bytes, json] = [name, name.replace(/pb$/, 'json')].map((file) =>
    readFileSync(`${folder}/${file}`, 'latin1'),
  );
  const expected = JSON.parse(json);
  assert.deepEqual({ [name]: decoded(bytes) }, { [name]: expected });
  for (const value of [bytes, json])
    assert.equal(isSecret(value.slice(0, 64)), expected.kind === 'Secret', name);
  if (expected.metadata?.name)
    assert.equal(objectTitle(bytes.slice(0, 300)), `${expected.kind} namespaceValue/nameValue`);
}

// The test data has neither zeros, nor unknown fields, nor the kinds of the other modules.
const varint = (value) => (value < 128 ? [value] : [value | 128, value >> 7].map((byte) => byte & 255));
const field = (number, bytes) =>
  String.fromCharCode(...varint(number * 8 + 2), ...varint(bytes.length)) + bytes;
const nested = (numbers, bytes) => numbers.reduceRight((inner, number) => field(number, inner), bytes);
const openAPIV3Schema = {
  default: [1],
  maximum: 1.5,
  items: { type: 'string' },
  additionalProperties: false,
};
const properties =
  nested([8, 1], '[1]') + '\x49\0\0\0\0\0\0\xf8\x3f' + nested([24, 1, 5], 'string') + field(30, '\x08\0');
for (const [apiVersion, kind, bytes, spec] of [
  ['apps/v1', 'Deployment', '\x08\0\x28\0\x38\0' + field(99, 'new'), { replicas: 0, 'field 99': 'new' }],
  ['apiregistration.k8s.io/v1', 'APIService', field(2, 'shop'), { group: 'shop' }],
  [
    'apiextensions.k8s.io/v1',
    'CustomResourceDefinition',
    nested([7, 4, 1], properties),
    { versions: [{ schema: { openAPIV3Schema } }] },
  ],
]) {
  const stored = `k8s\0${field(1, field(1, apiVersion) + field(2, kind))}${nested([2, 2], bytes)}`;
  assert.deepEqual(decoded(stored), { apiVersion, kind, spec });
}
console.log(`${names.length} kinds are decoded to their JSON`);
