// The labels that belong to no port, container, schedule, backup or traffic feature.
import { parseMeshRoutes, routeLabel, type MeshRoute } from '../edge/read/mesh-route.ts'
import { sanitizePathLabel, separatorsLabel, shareLabel } from '../edge/ownership.ts'
import { callersLabel, callersRow, type CallerName } from './callers-label.ts'
import { httpLabel, httpRow } from './http-label.ts'
import {
  oneOf,
  parseDuration,
  parseList,
  positiveCount,
  readerOf,
  trueOrFalse,
} from './label-row.ts'
import type { LabelReader, LabelRows, LabelValues } from './label-row.ts'

/**
 * How long a new task may take to start in an update, without the label `mesh.update.deadline`. It
 * is the default of `progressDeadlineSeconds` in Kubernetes.
 */
export const defaultUpdateDeadlineMs = 600_000

/**
 * The label that leaves a service without tasks. `meshctl swarm import` and `service stop` set it, and
 * `service start` removes it.
 */
export const stoppedLabel = 'mesh.stopped'

/** The label that names the unguarded ways to a service that are open on purpose. */
export const ignoreBypassLabel = 'mesh.ignore-bypass'

/** The label that limits the HTTP requests that each node sends to a service at a time. */
export const maxRequestsLabel = 'mesh.max-requests'

/** The label that limits the time of a job's run. */
export const jobTimeoutLabel = 'mesh.job.timeout'

/**
 * The label that says whether a drain moves the volumes of a service (`move`) or leaves them
 * (`stay`).
 */
export const onDrainLabel = 'mesh.volume.on-drain'

const duration = { values: 'a duration such as 10s, 1m30s or 2d', parse: parseDuration }

interface ServiceLabelValues {
  readonly 'mesh.drain': number
  readonly 'mesh.update.deadline': number
  readonly 'mesh.job.timeout': number
  readonly 'mesh.reschedule': number
  readonly 'mesh.discovery': 'healthy' | 'started'
  readonly 'mesh.callers': readonly CallerName[]
  readonly 'mesh.http': readonly number[]
  readonly 'mesh.max-requests': number
  readonly 'mesh.ignore-bypass': readonly string[]
  readonly 'mesh.prefer': 'any' | 'local' | { readonly nodeLabel: string }
  readonly 'mesh.route': readonly MeshRoute[]
  readonly 'mesh.route.share-with': readonly string[]
  readonly 'mesh.route.escaped-separators': 'allow' | 'refuse'
  readonly 'mesh.route.sanitize-path': boolean
  readonly 'mesh.volume.cache': 'all' | readonly string[]
  readonly 'mesh.volume.on-drain': 'move' | 'stay'
  readonly 'mesh.stopped': boolean
}

/** The definitions of the general `mesh.*` labels of a service. Durations are in milliseconds. */
export const serviceLabels: LabelRows<ServiceLabelValues> = {
  'mesh.drain': {
    section: 'Services',
    description:
      'How long open connections may continue before a task is stopped. Default: 10s, but the last task does not wait for WebSockets and event streams.',
    ...duration,
  },
  'mesh.update.deadline': {
    section: 'Services',
    description:
      'How long a new task may take to start in an update. Default: 10m, or 60s while it is refused for answering 404 or 500.',
    ...duration,
  },
  [jobTimeoutLabel]: {
    section: 'Jobs',
    description: 'How long a run of a job may take, with its retries. Default: none.',
    values: `${duration.values}, or none`,
    parse: (text) => (text === 'none' ? 0 : parseDuration(text, 1)),
  },
  'mesh.reschedule': {
    section: 'Services',
    description:
      'How long a node must be silent before its tasks are replaced; with none they never are. Default: 15s, three periods of --dispatcher-heartbeat.',
    values: 'none, or a duration such as 5s or 10m',
    parse: (text) => (text === 'none' ? Infinity : parseDuration(text)),
  },
  'mesh.discovery': {
    section: 'Services',
    description:
      'With started, tasks.NAME and task names also list tasks that are not yet healthy. Default: healthy.',
    ...oneOf('healthy', 'started'),
  },
  [callersLabel]: callersRow,
  [httpLabel]: httpRow,
  [maxRequestsLabel]: {
    section: 'Services',
    description:
      'How many HTTP requests each node sends to the service at a time. Others wait for up to 10s, returning visitors first. Default: no limit.',
    ...positiveCount,
  },
  [ignoreBypassLabel]: {
    section: 'Services',
    description:
      'These routes, ports and networks bypass a guard on purpose, and get no warning. The label itself opens nothing.',
    values: 'routers, sites of mesh.route, published ports or networks, separated by commas',
    parse: (text) => parseList(text, /^\S+$/),
  },
  'mesh.prefer': {
    section: 'Services',
    description:
      "Virtual IPs, published ports and routes use a ready task on the caller's node (local), or on a node with the caller's value of that node label, if there is one. Default: any.",
    values: 'any, local or node.labels.NAME',
    parse(text) {
      const nodeLabel = /^node\.labels\.([^\s=]+)$/.exec(text)?.[1]
      return nodeLabel === undefined ? oneOf('any', 'local').parse(text) : { nodeLabel }
    },
  },
  [routeLabel]: {
    section: 'Sites',
    description: 'Publishes a site over HTTPS.',
    values: 'HOST[/PREFIX]:PORT, or several separated by commas',
    parse(text) {
      const parsed = parseMeshRoutes(text)
      return parsed.kind === 'routes' ? parsed.routes : null
    },
    explain(text) {
      const parsed = parseMeshRoutes(text)
      return parsed.kind === 'routes' ? null : parsed.problem
    },
  },
  [shareLabel]: {
    section: 'Sites',
    description: 'Their routes may lead to the guarded tasks of this service, and have its hosts.',
    values: 'names of stacks, Compose projects or services separated by commas, or *',
    parse: (text) => parseList(text, /^(?:\*|\w[\w.-]*)$/),
  },
  [separatorsLabel]: {
    section: 'Sites',
    description:
      'With allow, its routes get paths with %2F and %5C on a host with a guarded path rule too. Default: refuse.',
    ...oneOf('allow', 'refuse'),
  },
  [sanitizePathLabel]: {
    section: 'Sites',
    description:
      'With false, its tasks get paths with their //, . and .. segments, as S3 keys need. Default: true.',
    ...trueOrFalse,
  },
  'mesh.volume.cache': {
    section: 'Volumes',
    description: 'Mounts whose data may be lost, so that they get no home.',
    values: 'all, or mount targets such as /cache,/tmp/build',
    parse: (text) =>
      text === 'all'
        ? text
        : (parseList(text, /^\//)?.map((target) => target.replace(/(?<=.)\/$/, '')) ?? null),
  },
  [onDrainLabel]: {
    section: 'Volumes',
    description:
      'With stay, a drain stops the task and leaves its volumes where they are. Default: move.',
    ...oneOf('move', 'stay'),
  },
  [stoppedLabel]: {
    section: 'Services',
    description:
      'With true, the service has no tasks. meshctl swarm import and service stop set it.',
    ...trueOrFalse,
  },
}

/** Reads one of `serviceLabels`. Returns null if it is absent or malformed. */
export const readLabel: LabelReader<ServiceLabelValues> = readerOf(serviceLabels)

/** Whether a service with these labels is stopped. */
export const isStopped = (labels?: LabelValues): boolean => readLabel(labels, stoppedLabel) === true
