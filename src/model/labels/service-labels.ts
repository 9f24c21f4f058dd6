// The labels that belong to no port, container, schedule, backup or traffic feature.
import { parseMeshRoutes, routeLabel, type MeshRoute } from '../edge/read/mesh-route.ts'
import { sanitizePathLabel, separatorsLabel, shareLabel } from '../edge/ownership.ts'
import { callersLabel, callersRow, type CallerName } from './callers-label.ts'
import { httpLabel, httpRow } from './http-label.ts'
import {
  mountTargets,
  type MountTargets,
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
  readonly 'mesh.wait': boolean
  readonly 'mesh.callers': readonly CallerName[]
  readonly 'mesh.http': readonly number[]
  readonly 'mesh.max-requests': number
  readonly 'mesh.ignore-bypass': readonly string[]
  readonly 'mesh.prefer': 'any' | 'local' | { readonly nodeLabel: string }
  readonly 'mesh.route': readonly MeshRoute[]
  readonly 'mesh.route.share-with': readonly string[]
  readonly 'mesh.route.escaped-separators': 'allow' | 'refuse'
  readonly 'mesh.route.sanitize-path': boolean
  readonly 'mesh.volume.cache': MountTargets
  readonly 'mesh.volume.shared': MountTargets
  readonly 'mesh.volume.on-drain': 'move' | 'stay'
  readonly 'mesh.stopped': boolean
}

/** The definitions of the general `mesh.*` labels of a service. Durations are in milliseconds. */
export const serviceLabels: LabelRows<ServiceLabelValues> = {
  'mesh.drain': {
    section: 'Services',
    description:
      "How long a task may finish its open connections before it is stopped. Default: 10s. Unless you set this label, the service's last task closes WebSockets and event streams at once.",
    ...duration,
  },
  'mesh.update.deadline': {
    section: 'Services',
    description:
      "How long a new task may take to become ready before the update fails. Default: 10m, or 60s if the task answers the site's first page with 404 or 500.",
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
      "How long a node must be unreachable before this service's tasks there are replaced on other nodes. With none, they wait for the node. Default: 15s, which is three times --dispatcher-heartbeat.",
    values: 'none, or a duration such as 5s or 10m',
    parse: (text) => (text === 'none' ? Infinity : parseDuration(text)),
  },
  'mesh.discovery': {
    section: 'Services',
    description:
      'With started, DNS also returns tasks that are not yet healthy for tasks.NAME and for task names. Use it if tasks must find each other to become healthy. Default: healthy.',
    ...oneOf('healthy', 'started'),
  },
  'mesh.wait': {
    section: 'Services',
    description:
      "Whether other containers' new connections wait while the service restarts. Use false for a cache whose callers have a fallback. Default: true.",
    ...trueOrFalse,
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
      'meshd warns you if a port that has a password or login can also be reached without it. List the routes, ports and networks that bypass it on purpose. The label opens nothing.',
    values: 'routers, sites of mesh.route, published ports or networks, separated by commas',
    parse: (text) => parseList(text, /^\S+$/),
  },
  'mesh.prefer': {
    section: 'Services',
    description:
      'Sends traffic to a nearby task if one is ready. With local, that is a task on the same node. With node.labels.zone, it is a task on a node with the same value of zone. Default: any.',
    values: 'any, local or node.labels.NAME',
    parse(text) {
      const nodeLabel = /^node\.labels\.([^\s=]+)$/.exec(text)?.[1]
      return nodeLabel === undefined ? oneOf('any', 'local').parse(text) : { nodeLabel }
    },
  },
  [routeLabel]: {
    section: 'Sites',
    description:
      'Serves a port of the container as a site over HTTPS. For example, shop.example.com:80 sends the requests for that host to port 80.',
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
    description:
      'Lets those stacks, projects or services add their own routes to this service even if it has a password or another check, and lets them use its host names.',
    values: 'names of stacks, Compose projects or services separated by commas, or *',
    parse: (text) => parseList(text, /^(?:\*|\w[\w.-]*)$/),
  },
  [separatorsLabel]: {
    section: 'Sites',
    description:
      'If a path of a host is protected, as by a password on /admin, the edge refuses paths with %2F or %5C on that host. Set allow if your application needs them, as GitLab does. Default: refuse.',
    ...oneOf('allow', 'refuse'),
  },
  [sanitizePathLabel]: {
    section: 'Sites',
    description:
      'The edge cleans up //, . and .. in a path. Set false if your application needs the path unchanged, as an S3 server does. Default: true.',
    ...trueOrFalse,
  },
  'mesh.volume.cache': {
    section: 'Volumes',
    description:
      'Mounts whose data you can afford to lose. They do not tie the task to a node, and are not backed up.',
    ...mountTargets('/cache,/tmp/build'),
  },
  'mesh.volume.shared': {
    section: 'Volumes',
    description:
      'Mounts whose data every node has, as with Syncthing or DRBD. They do not tie the task to a node. A network file system needs no label.',
    ...mountTargets('/data,/uploads'),
  },
  [onDrainLabel]: {
    section: 'Volumes',
    description:
      'When you drain a node, move takes the task and its volumes to another node, and stay stops the task and leaves the volumes in place. Default: move.',
    ...oneOf('move', 'stay'),
  },
  [stoppedLabel]: {
    section: 'Services',
    description:
      'With true, the service runs no tasks. The commands meshctl service stop and meshctl swarm import set this label for you.',
    ...trueOrFalse,
  },
}

/** Reads one of `serviceLabels`. Returns null if it is absent or malformed. */
export const readLabel: LabelReader<ServiceLabelValues> = readerOf(serviceLabels)

/** Whether a service with these labels is stopped. */
export const isStopped = (labels?: LabelValues): boolean => readLabel(labels, stoppedLabel) === true
