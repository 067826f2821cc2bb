// Decodes the protobuf in which the API server of Kubernetes stores its objects: the bytes `k8s\0`, then an
// envelope with the kind and the object. Fields that the table below lacks are shown by their numbers.

import { toText } from './format.js';

const MAGIC = 'k8s\0';
const DEPTH_MAX = 32;
/** The length of a value by its wire type. A varint, type 0, has no fixed part. */
const FIXED_BYTES = new Map([
  [0, 0],
  [1, 8],
  [5, 4],
]);

/**
 * The fields of each message as `number name`, or `number name:Type`. `[]` marks a list, and `{}` a map. `?`
 * is a boolean. The type of other scalars follows from their encoding.
 * @type {Record<string, string>}
 */
const MESSAGES = {
  Object: '1 metadata:Meta',
  Meta:
    '1 name,2 generateName,3 namespace,4 selfLink,5 uid,6 resourceVersion,7 generation,' +
    '8 creationTimestamp:Time,9 deletionTimestamp:Time,10 deletionGracePeriodSeconds,11 labels{},' +
    '12 annotations{},13 ownerReferences[]:Owner,14 finalizers[],17 managedFields[]:Managed',
  Owner: '1 kind,3 name,4 uid,5 apiVersion,6 controller:?,7 blockOwnerDeletion:?',
  Managed: '1 manager,2 operation,3 apiVersion,4 time:Time,6 fieldsType,7 fieldsV1:Only,8 subresource',
  Selector: '1 matchLabels{},2 matchExpressions[]:Expression',
  Expression: '1 key,2 operator,3 values[]',
  Reference: '1 kind,2 namespace,3 name,4 uid,5 apiVersion,6 resourceVersion,7 fieldPath',
  Pod: '1 metadata:Meta,2 spec:PodSpec,3 status:PodStatus',
  PodSpec:
    '1 volumes[]:Volume,2 containers[]:Container,3 restartPolicy,4 terminationGracePeriodSeconds,' +
    '6 dnsPolicy,7 nodeSelector{},8 serviceAccountName,9 serviceAccount,10 nodeName,11 hostNetwork:?,' +
    '12 hostPID:?,13 hostIPC:?,14 securityContext,15 imagePullSecrets[]:Only,16 hostname,17 subdomain,' +
    '18 affinity,19 schedulerName,20 initContainers[]:Container,21 automountServiceAccountToken:?,' +
    '22 tolerations[]:Toleration,24 priorityClassName,25 priority,' +
    '30 enableServiceLinks:?,31 preemptionPolicy',
  PodStatus:
    '1 phase,2 conditions[]:PodCondition,3 message,4 reason,5 hostIP,6 podIP,7 startTime:Time,' +
    '8 containerStatuses[]:ContainerStatus,9 qosClass,10 initContainerStatuses[]:ContainerStatus,' +
    '11 nominatedNodeName,12 podIPs[]:Only,14 resize,16 hostIPs[]:Only,17 observedGeneration',
  PodCondition:
    '1 type,2 status,3 lastProbeTime:Time,4 lastTransitionTime:Time,5 reason,6 message,' +
    '7 observedGeneration',
  Container:
    '1 name,2 image,3 command[],4 args[],5 workingDir,6 ports[]:ContainerPort,7 env[]:Variable,' +
    '8 resources:Resources,9 volumeMounts[]:Mount,10 livenessProbe,11 readinessProbe,12 lifecycle,' +
    '13 terminationMessagePath,14 imagePullPolicy,15 securityContext,16 stdin:?,17 stdinOnce:?,18 tty:?,' +
    '19 envFrom[],20 terminationMessagePolicy,22 startupProbe,24 restartPolicy',
  ContainerPort: '1 name,2 hostPort,3 containerPort,4 protocol,5 hostIP',
  ContainerStatus:
    '1 name,2 state,3 lastState,4 ready:?,5 restartCount,6 image,7 imageID,8 containerID,' +
    '9 started:?,10 allocatedResources{}:Only,11 resources:Resources',
  Variable: '1 name,2 value,3 valueFrom',
  Resources: '1 limits{}:Only,2 requests{}:Only',
  Mount: '1 name,2 readOnly:?,3 mountPath,4 subPath,5 mountPropagation,6 subPathExpr',
  Volume: '1 name,2 volumeSource',
  Toleration: '1 key,2 operator,3 value,4 effect,5 tolerationSeconds',
  ConfigMap: '1 metadata:Meta,2 data{},3 binaryData{},4 immutable:?',
  Secret: '1 metadata:Meta,2 data{},3 type,5 immutable:?',
  Service: '1 metadata:Meta,2 spec:ServiceSpec,3 status',
  ServiceSpec:
    '1 ports[]:ServicePort,2 selector{},3 clusterIP,4 type,5 externalIPs[],7 sessionAffinity,' +
    '8 loadBalancerIP,10 externalName,11 externalTrafficPolicy,12 healthCheckNodePort,' +
    '13 publishNotReadyAddresses:?,17 ipFamilyPolicy,18 clusterIPs[],19 ipFamilies[],' +
    '22 internalTrafficPolicy',
  ServicePort: '1 name,2 protocol,3 port,4 targetPort:NumberOrName,5 nodePort,6 appProtocol',
  ServiceAccount:
    '1 metadata:Meta,2 secrets[]:Reference,3 imagePullSecrets[]:Only,' + '4 automountServiceAccountToken:?',
  Namespace: '1 metadata:Meta,2 spec:NamespaceSpec,3 status:NamespaceStatus',
  NamespaceSpec: '1 finalizers[]',
  NamespaceStatus: '1 phase,2 conditions[]',
  Node: '1 metadata:Meta,2 spec:NodeSpec,3 status:NodeStatus',
  NodeSpec: '1 podCIDR,2 externalID,3 providerID,4 unschedulable:?,5 taints[]:Taint,7 podCIDRs[]',
  NodeStatus:
    '1 capacity{}:Only,2 allocatable{}:Only,3 phase,4 conditions[]:NodeCondition,' +
    '5 addresses[]:NodeAddress,6 daemonEndpoints,7 nodeInfo:NodeInfo,8 images[]',
  NodeCondition: '1 type,2 status,3 lastHeartbeatTime:Time,4 lastTransitionTime:Time,5 reason,6 message',
  NodeAddress: '1 type,2 address',
  NodeInfo:
    '1 machineID,2 systemUUID,3 bootID,4 kernelVersion,5 osImage,6 containerRuntimeVersion,' +
    '7 kubeletVersion,8 kubeProxyVersion,9 operatingSystem,10 architecture',
  Taint: '1 key,2 value,3 effect,4 timeAdded:Time',
  Event:
    '1 metadata:Meta,2 involvedObject:Reference,3 reason,4 message,5 source:Source,6 firstTimestamp:Time,' +
    '7 lastTimestamp:Time,8 count,9 type,10 eventTime:Time,12 action,' +
    '14 reportingComponent,15 reportingInstance',
  Source: '1 component,2 host',
  Deployment: '1 metadata:Meta,2 spec:DeploymentSpec,3 status:DeploymentStatus',
  DeploymentSpec:
    '1 replicas,2 selector:Selector,3 template:Pod,4 strategy,5 minReadySeconds,' +
    '6 revisionHistoryLimit,7 paused:?,9 progressDeadlineSeconds',
  DeploymentStatus:
    '1 observedGeneration,2 replicas,3 updatedReplicas,4 availableReplicas,' +
    '5 unavailableReplicas,6 conditions[]:DeploymentCondition,7 readyReplicas,9 terminatingReplicas',
  DeploymentCondition: '1 type,2 status,4 reason,5 message,6 lastUpdateTime:Time,7 lastTransitionTime:Time',
  ReplicaSet: '1 metadata:Meta,2 spec:ReplicaSetSpec,3 status',
  ReplicaSetSpec: '1 replicas,2 selector:Selector,3 template:Pod,4 minReadySeconds',
  StatefulSet: '1 metadata:Meta,2 spec:StatefulSetSpec,3 status',
  StatefulSetSpec:
    '1 replicas,2 selector:Selector,3 template:Pod,4 volumeClaimTemplates[]:Object,5 serviceName,' +
    '6 podManagementPolicy,7 updateStrategy,8 revisionHistoryLimit,9 minReadySeconds',
  DaemonSet: '1 metadata:Meta,2 spec:DaemonSetSpec,3 status',
  DaemonSetSpec:
    '1 selector:Selector,2 template:Pod,3 updateStrategy,4 minReadySeconds,6 revisionHistoryLimit',
  Lease: '1 metadata:Meta,2 spec:LeaseSpec',
  LeaseSpec: '1 holderIdentity,2 leaseDurationSeconds,3 acquireTime:Time,4 renewTime:Time,5 leaseTransitions',
  Role: '1 metadata:Meta,2 rules[]:Rule,3 aggregationRule',
  Rule: '1 verbs[],2 apiGroups[],3 resources[],4 resourceNames[],5 nonResourceURLs[]',
  RoleBinding: '1 metadata:Meta,2 subjects[]:Subject,3 roleRef:RoleRef',
  Subject: '1 kind,2 apiGroup,3 name,4 namespace',
  RoleRef: '1 apiGroup,2 kind,3 name',
};

/** Maximum number of fields in one value. A value with more is shown as bytes. */
const FIELDS_MAX = 30_000;
let fieldsLeft = 0;

/** @typedef {bigint | Bytes} Wire */

/** The fields of a message with their numbers. Throws if the bytes are not protobuf. @param {Wire} bytes */
function fields(bytes) {
  if (typeof bytes !== 'string') throw new Error('a number instead of a message');
  let at = 0;
  const take = (/** @type {number} */ length) => {
    if (length < 0 || at + length > bytes.length) throw new Error('the message is cut');
    return bytes.slice(at, (at += length));
  };
  const varint = () => {
    for (let shift = 0n, value = 0n; shift < 70n; shift += 7n) {
      const byte = take(1).charCodeAt(0);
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
    const length = (tag & 7) === 2 ? Number(varint()) : FIXED_BYTES.get(tag & 7);
    if (length === undefined || tag < 8) throw new Error('unknown encoding');
    found.push([tag >> 3, tag & 7 ? take(length) : varint()]);
  }
  return found;
}

/** @param {Wire} wire @param {string | undefined} type @param {number} depth @returns {unknown} */
function decode(wire, type, depth) {
  if (typeof wire === 'bigint') return type === '?' ? wire !== 0n : wire;
  if (!type) return untyped(wire, depth);
  if (Object.hasOwn(MESSAGES, type)) return message(wire, MESSAGES[type], depth);
  const parts = new Map(fields(wire));
  if (type === 'Time')
    return wire && new Date(Number(parts.get(1) ?? 0) * 1000).toISOString().replace('.000', '');
  if (type === 'NumberOrName') return untyped(parts.get(parts.get(1) ? 3 : 2) ?? '', depth);
  return untyped(parts.get(1) ?? '', depth);
}

/** Text if it looks like text, else a message, else base64. @param {Wire} wire @param {number} depth */
function untyped(wire, depth) {
  if (typeof wire === 'bigint') return wire;
  const text = toText(wire);
  try {
    if ((text === null || wire.startsWith('\n')) && depth < DEPTH_MAX) return message(wire, '', depth);
  } catch {
    // The bytes are not a message.
  }
  return text ?? `base64:${btoa(wire)}`;
}

/** @param {Bytes} bytes @param {string} described @param {number} depth @returns {Record<string, unknown>} */
function message(bytes, described, depth) {
  /** @type {Record<string, any>} */
  const object = Object.create(null);
  const all = fields(bytes);
  /** @type {Map<number, number>} */
  const counts = new Map();
  all.forEach(([number]) => counts.set(number, (counts.get(number) ?? 0) + 1));
  for (const [number, wire] of all) {
    const known = new RegExp(`(?:^|,)${number} (\\w+)(\\[]|{})?(?::([^,]+))?`).exec(described);
    const [, name = `field ${number}`, shape, type] = known ?? [];
    if (shape === '{}') {
      const entry = new Map(fields(wire));
      const value = entry.get(2) ?? '';
      // Values of maps without a type are texts or files, never messages.
      (object[name] ??= Object.create(null))[`${untyped(entry.get(1) ?? '', DEPTH_MAX)}`] = decode(
        value,
        type,
        type ? depth + 1 : DEPTH_MAX,
      );
    } else if (shape || counts.get(number) !== 1) {
      (object[name] ??= []).push(decode(wire, type, depth + 1));
    } else if (wire !== '' && !(type === '?' && wire === 0n)) {
      // The API server also encodes the fields that are not set.
      object[name] = decode(wire, type, depth + 1);
    }
  }
  return object;
}

/**
 * Returns the fields of the object, or `null` if the bytes are not a Kubernetes object.
 * @param {Bytes} bytes
 */
export function decodeKubernetes(bytes) {
  if (!bytes.startsWith(MAGIC)) return null;
  fieldsLeft = FIELDS_MAX;
  try {
    const envelope = new Map(fields(bytes.slice(MAGIC.length)));
    const type = new Map(fields(envelope.get(1) ?? ''));
    const [apiVersion, kind] = [1, 2].map((number) => `${type.get(number) ?? ''}`);
    const known = kind.replace(/^Cluster(?=Role)/, '');
    const described = Object.hasOwn(MESSAGES, known) ? MESSAGES[known] : MESSAGES.Object;
    return { apiVersion, kind, ...message(`${envelope.get(2) ?? ''}`, described, 0) };
  } catch {
    return null;
  }
}
