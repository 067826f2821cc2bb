// Decodes the protobuf in which the API server of Kubernetes stores its objects: the bytes `k8s\0`, then an
// envelope with the kind and the object. Fields that the schema lacks are shown by their numbers.

import { preview, printable, toArray, toText } from './format.js';

const MAGIC = 'k8s\0';
/** A value with deeper messages is shown as bytes. */
const DEPTH_MAX = 128;
const META = 'meta.k8s.io/v1';
/** The start of a Secret in protobuf, and in JSON (`--storage-media-type=application/json`). */
const SECRET =
  /^k8s\0\n\x0c\n\x02v1\x12\x06Secret|^{\s*("apiVersion":\s*"v1",\s*)?("data":\s*{[^}]*},\s*)?"kind":\s*"Secret"/;
/** The length of a value by its wire type. A varint, type 0, has no fixed part. */
const FIXED_BYTES = new Map([
  [0, 0],
  [1, 8],
  [5, 4],
]);

/**
 * The content of kubernetes.json, which tests/console/kubernetes-schema.js generates: the messages of each API
 * version. A message is a list of `number name type shape`. The shape `*` is a list, `#` is a map, and `?` is left
 * out if it is zero. A field without a name is inlined, and a field named `=` stands for its whole message.
 * @typedef {Record<string, Record<string, string>>} Schema
 * @typedef {{schema: Schema, isForPeople: boolean, version: string, depth: number}} Context
 */

/** @param {{seconds?: number, nanos?: number}} time @param {string} fraction */
const timestamp = ({ seconds }, fraction) =>
  seconds === undefined ? null : new Date(seconds * 1000).toISOString().replace('.000', fraction);

/** The messages that are not objects in JSON. @type {Record<string, (fields: any) => unknown>} */
const CONVERTED = {
  Time: (time) => timestamp(time, ''),
  MicroTime: (time) => timestamp(time, `.${`${time.nanos ?? 0}`.padStart(9, '0').slice(0, 6)}`),
  Duration: ({ duration }) => `${Number(duration) / 1e9}s`,
  Quantity: ({ string }) => string,
  IntOrString: ({ type, intVal, strVal }) => (type ? strVal : intVal),
  JSONSchemaPropsOrArray: ({ schema, jSONSchemas }) => jSONSchemas ?? schema,
  JSONSchemaPropsOrBool: ({ schema, allows }) => schema ?? allows,
  JSONSchemaPropsOrStringArray: ({ schema, property }) => property ?? schema,
};
/** The messages that hold a text in JSON. */
const EMBEDDED = ['FieldsV1', 'RawExtension', 'JSON'];

/** Maximum number of fields in one value. A value with more is shown as bytes. */
const FIELDS_MAX = 100_000;
let fieldsLeft = 0;

/** @typedef {bigint | Bytes} Wire */

/**
 * The fields of a message with their numbers. Throws if the bytes are not protobuf.
 * @param {Wire} bytes
 * @param {boolean} mayBeCut Whether the bytes may be only the start of the message.
 */
function fields(bytes, mayBeCut = false) {
  if (typeof bytes !== 'string') throw new Error('a number instead of a message');
  let at = 0;
  const take = (/** @type {number} */ length) => {
    if (length < 0 || (at + length > bytes.length && !mayBeCut)) throw new Error('the message is cut');
    return bytes.slice(at, (at += length));
  };
  const varint = () => {
    for (let shift = 0n, value = 0n; shift < 70n; shift += 7n) {
      const byte = take(1).charCodeAt(0) || 0;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    throw new Error('the number is too long');
  };
  /** @type {[number, Wire][]} */
  const found = [];
  while (at < bytes.length) {
    if (fieldsLeft-- <= 0) throw new Error('too many fields');
    const tag = Number(varint());
    if (at > bytes.length) break;
    const length = (tag & 7) === 2 ? Number(varint()) : FIXED_BYTES.get(tag & 7);
    if (length === undefined || tag < 8) throw new Error('unknown encoding');
    found.push([tag >> 3, tag & 7 ? take(length) : varint()]);
  }
  return found;
}

/** @param {Bytes} bytes */
const textOrBase64 = (bytes) => toText(bytes) ?? `base64:${btoa(bytes)}`;

/** @param {Wire} wire @param {string | undefined} type @param {Context} context @returns {unknown} */
function decode(wire, type, context) {
  if (typeof wire === 'bigint') {
    if (type === 'bool') return wire !== 0n;
    return Number.isSafeInteger(Number(wire)) ? Number(wire) : wire;
  }
  if (!type) return untyped(wire, context);
  if (type === 'string') return toText(wire) ?? new TextDecoder().decode(toArray(wire));
  if (type === 'bytes') return context.isForPeople ? textOrBase64(wire) : btoa(wire);
  if (type === 'double') return new DataView(toArray(wire).buffer).getFloat64(0, true);
  const [, version = context.version, name] = /^(?:(.*)\.)?(.*)$/.exec(type) ?? [];
  if (EMBEDDED.includes(name)) {
    const text = textOrBase64(`${new Map(fields(wire)).get(1) ?? 'null'}`);
    try {
      // The managed fields would take more lines than the rest of the object.
      return name === 'FieldsV1' && context.isForPeople ? text : JSON.parse(text);
    } catch {
      return text;
    }
  }
  const object = message(wire, context.schema[version][name] ?? '', { ...context, version });
  return Object.hasOwn(CONVERTED, name) ? (CONVERTED[name](object) ?? null) : (object['='] ?? object);
}

/** Text if it looks like text, else a message, else base64. @param {Bytes} bytes @param {Context} context */
function untyped(bytes, context) {
  try {
    if (bytes.startsWith('\n') || toText(bytes) === null) return message(bytes, '', context);
  } catch {
    // The bytes are not a message.
  }
  return textOrBase64(bytes);
}

/** @param {Wire} bytes @param {string} described @param {Context} outer @returns {Record<string, unknown>} */
function message(bytes, described, outer) {
  if (outer.depth === DEPTH_MAX) throw new Error('the messages are too deep');
  const context = { ...outer, depth: outer.depth + 1 };
  const known = new Map(described.split(',').map((field) => [parseInt(field), field]));
  /** @type {Record<string, any>} */
  const object = Object.create(null);
  for (const [number, wire] of fields(bytes)) {
    const [, name = `field ${number}`, type, shape] = known.get(number)?.split(' ') ?? [];
    if (shape === '#') {
      const entry = new Map(fields(wire));
      const key = textOrBase64(`${entry.get(1) ?? ''}`);
      (object[name] ??= Object.create(null))[key] = decode(entry.get(2) ?? '', type, context);
      continue;
    }
    const value = decode(wire, type, context);
    if (shape === '*') (object[name] ??= []).push(value);
    else if (!name) Object.assign(object, value);
    else if (!type && Array.isArray(object[name])) object[name].push(value);
    else if (!type && name in object) object[name] = [object[name], value];
    else if (value || shape !== '?') object[name] = value;
  }
  return object;
}

/** The start of the value is enough. @param {Bytes} bytes */
export const isKubernetes = (bytes) => bytes.startsWith(MAGIC);

/** The start of the value is enough. @param {Bytes} bytes */
export const isSecret = (bytes) => SECRET.test(bytes);

/** @param {Bytes} bytes @param {boolean} mayBeCut */
function envelope(bytes, mayBeCut) {
  fieldsLeft = FIELDS_MAX;
  const parts = new Map(fields(bytes.slice(MAGIC.length), mayBeCut));
  const type = new Map(fields(parts.get(1) ?? ''));
  return { apiVersion: `${type.get(1) ?? ''}`, kind: `${type.get(2) ?? ''}`, body: parts.get(2) ?? '' };
}

/**
 * Returns the object as the API server writes it in JSON, or `null` if the bytes are not a Kubernetes object.
 * @param {Bytes} bytes
 * @param {Schema} schema
 * @param {boolean} isForPeople Shows bytes as text where possible, and the managed fields on one line.
 */
export function decodeKubernetes(bytes, schema, isForPeople) {
  if (!isKubernetes(bytes)) return null;
  try {
    const { apiVersion, kind, body } = envelope(bytes, false);
    // Kinds such as Status are part of every API version.
    const version = schema[apiVersion]?.[kind] === undefined ? META : apiVersion;
    const described = schema[version][kind] ?? schema[META].PartialObjectMetadata;
    return { apiVersion, kind, ...message(body, described, { schema, isForPeople, version, depth: 0 }) };
  } catch {
    return null;
  }
}

/** The kind, namespace and name from the start of an object, or `null`. @param {Bytes} bytes */
export function objectTitle(bytes) {
  if (!isKubernetes(bytes)) return null;
  try {
    const { kind, body } = envelope(bytes, true);
    const metadata = new Map(fields(new Map(fields(body, true)).get(1) ?? '', true));
    return printable(`${kind} ${[metadata.get(3), metadata.get(1)].filter(Boolean).join('/')}`);
  } catch {
    return null;
  }
}

/** Any value on one line, without the content of a Secret. @param {Bytes} bytes */
export const oneLine = (bytes) =>
  isSecret(bytes) ? `${objectTitle(bytes) ?? 'Secret'} (hidden)` : (objectTitle(bytes) ?? preview(bytes));
