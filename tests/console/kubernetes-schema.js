// Generates web/console/kubernetes.json from the Go modules of Kubernetes: numbers and types from each
// generated.proto, and the names in JSON from the tags of the structs. For a new release, change VERSION and run
//
//   node tests/console/kubernetes-schema.js > web/console/kubernetes.json

import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const VERSION = 'v0.37.3';
const MODULES = ['api', 'apimachinery', 'apiextensions-apiserver', 'kube-aggregator'];

/** Downloads a module, and returns its folder. */
export const download = (name) =>
  JSON.parse(execFileSync('go', ['mod', 'download', '-json', `k8s.io/${name}@${VERSION}`])).Dir;

function readPackage(folder) {
  const read = (name) => readFileSync(join(folder, name), 'utf8').replace(/^\s*\/\/.*\n/gm, '');
  const sources = readdirSync(folder).filter((name) => name.endsWith('.go') && !/generated|_test/.test(name));
  const [proto, go] = [read('generated.proto'), sources.map(read).join('\n')];
  const name = /^package (.*);/m.exec(proto)[1];
  const [group, version] = [/\bGroupName += "(.*)"/.exec(go)?.[1], name.split('.').at(-1)];
  return { name, proto, go, apiVersion: group ? `${group}/${version}` : version };
}

/** The fields of one message, in the notation that web/console/kubernetes.js describes. */
function describe(message, struct, packages) {
  const fields = message.matchAll(/^ +(optional |repeated |map<string, )([\w.]+)>? (\w+) = (\d+)/gm);
  return [...fields].map(([, label, type, protoName, number]) => {
    const line = new RegExp(`^.*protobuf:"\\w+,${number}[,"].*`, 'm').exec(struct)?.[0] ?? '';
    const name = /json:"([^,"]*)/.exec(line)?.[1] ?? protoName;
    const omitsZero = /omitempty|omitzero/.test(line) && !/^\s*\w+\s+\*/.test(line);
    const shape = { 'repeated ': '*', 'map<string, ': '#' }[label] ?? (omitsZero ? '?' : '');
    const qualify = (_, path) => `${packages.find((other) => other.name === path).apiVersion}.`;
    return `${number} ${name} ${type.replace(/^\.?(.+)\./, qualify)} ${shape}`.trim();
  });
}

function generate() {
  const packages = MODULES.map(download)
    .flatMap((root) => readdirSync(root, { recursive: true }).map((path) => join(root, path)))
    .filter((path) => path.endsWith('/generated.proto') && !path.includes('/testapigroup/'))
    .sort()
    .map((path) => readPackage(dirname(path)));
  const schema = {};
  for (const { proto, go, apiVersion } of packages) {
    for (const [, name, message] of proto.matchAll(/^message (\w+) {([^]*?)^}/gm)) {
      const struct = new RegExp(`^type ${name} struct {([^]*?)^}`, 'm').exec(go)?.[1] ?? '';
      const isList = go.includes(`\ntype ${name} []string`);
      (schema[apiVersion] ??= {})[name] = isList
        ? '1 = string *'
        : describe(message, struct, packages).join();
    }
  }
  return schema;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) console.log(JSON.stringify(generate(), null, 1));
