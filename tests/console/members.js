// The members, as another client and an operator use them.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';

export const settings = JSON.parse(process.argv[2]);
export const LIMIT_MS = 60_000;

const answers = createInterface({ input: process.stdin });
const commands = [];

export const base64 = (bytes) => Buffer.from(bytes).toString('base64');

/** Has the suite kill, start, pause or resume a member. */
export async function order(verb, member) {
  console.log(`> ${verb} ${member}`);
  await once(answers, 'line');
}

export async function call(path, body = {}, { token = settings.token, member = 0 } = {}) {
  const request = {
    method: 'POST',
    body: JSON.stringify(body),
    headers: token ? { Authorization: token } : {},
  };
  const response = await fetch(`http://${settings.members[member]}/${path}`, request);
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return response.json();
}

export const put = (key, value, lease) =>
  call('v3/kv/put', { key: base64(key), value: base64(value), lease });

export async function putAll(pairs) {
  for (let at = 0; at < pairs.length; at += 100) {
    const puts = pairs
      .slice(at, at + 100)
      .map(([key, value]) => ({ key: base64(key), value: base64(value) }));
    await call('v3/kv/txn', { success: puts.map((request_put) => ({ request_put })) });
  }
}

export const remove = (prefix) =>
  call('v3/kv/deleterange', { key: base64(prefix), range_end: base64(`${prefix.slice(0, -1)}0`) });

/** The value of a key as text, or `undefined`. */
export async function get(key, options) {
  const { kvs } = await call('v3/kv/range', { key: base64(key) }, options);
  return kvs && Buffer.from(kvs[0].value ?? '', 'base64').toString();
}

/** Waits until `check` returns something true, and returns that. */
export async function until(check) {
  for (const end = Date.now() + LIMIT_MS; Date.now() < end; await setTimeout(100)) {
    const result = await check().catch(() => false);
    if (result) return result;
  }
  throw new Error(`this never became true: ${check}`);
}

/** Starts a command of `quorate`, which may run until the end of the suite. */
export function quorate(...words) {
  const env = { ...process.env, ETCDCTL_ENDPOINTS: settings.members.join(',') };
  commands.push(spawn(settings.quorate, words, { env, stdio: 'ignore' }));
  return commands.at(-1);
}

export const stopCommands = () => commands.splice(0).forEach((command) => command.kill());
