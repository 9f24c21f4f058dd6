// Renders the reference of the `mesh.*` labels. Names and values come from the tables of the
// parsers, and a label without a description here is an error.

import { routeLabel } from '#model/edge/mesh-route.ts'
import { scheduleLabels } from '#model/jobs/schedule.ts'
import { containerOptions } from '#model/labels/container-options.ts'
import { ingressOptions, udpOptions } from '#model/labels/ingress-options.ts'
import { durationLabels, stoppedLabel } from '#model/labels/mesh-labels.ts'
import { markdownTable } from './command-pages.ts'

const ingressPrefix = 'mesh.ingress.PORT.'

/** By label; for a published port, by option. */
const descriptions: Readonly<Record<string, string>> = {
  'mesh.route': 'Publishes a site over HTTPS: HOST[/PREFIX]:PORT, or several separated by commas.',
  'mesh.stopped': 'With true, the service has no tasks. meshctl import and service stop set it.',
  'mesh.drain': 'How long open connections may continue before a task is stopped. Default: 10s.',
  'mesh.update.deadline': 'How long a new task may take to start in an update. Default: 10m.',

  protocol: 'With http, the ingress balances each request. Default: tcp.',
  prefer: 'local prefers the tasks on the node that the client connected to. Default: any.',
  balance: 'How a task is picked. Default: the less loaded of two random tasks.',
  'proxy-protocol': 'Sends a PROXY protocol header to the task. Default: none.',
  'client-address': "Whether the task sees the client's address as the source. Default: keep.",
  listen: 'Listens only on these addresses, on the nodes that have them.',
  trust: "Proxies that may state their client's address. Default: none.",
  'connect-timeout': 'Maximum time for a task to accept a connection. Default: 3s.',
  'idle-timeout': 'Closes a connection after this time without data. Default: none; 1m for UDP.',
  'max-connections': 'Maximum open connections or UDP flows on each node. Default: no limit.',
  'max-connections-per-source': 'The same limit for one IPv4 address or one IPv6 /64.',
  'header-timeout': 'Maximum time for a client to send the request head. Default: 10s.',
  'body-timeout': 'Maximum time for which a client neither sends nor reads a body. Default: 25s.',
  'response-timeout': "Responds with 504 if the task's headers take longer. Default: none.",
  'keep-alive-timeout': 'Maximum idle time between two requests. Default: 60s.',
  'max-header-size': 'Maximum size of the request line and headers. Default: 16k.',
  'max-body-size': 'Maximum size of a request body. Default: no limit.',
  'access-log': "Writes requests to the node's log. Default: off.",

  'mesh.container.shm-size': 'The size of /dev/shm.',
  'mesh.container.security-opt': 'As docker run --security-opt.',
  'mesh.container.publish': 'Binds host-mode ports to these addresses.',
  'mesh.container.docker-socket': 'Where a mounted Docker socket leads. Default: to meshd.',
  'mesh.container.devices': 'As docker run --device. The cluster must allow privileged services.',
  'mesh.container.gpus': 'As docker run --gpus. The cluster must allow privileged services.',
  'mesh.container.privileged': 'As docker run --privileged. The cluster must allow it.',

  'mesh.schedule': 'When the job runs: five cron fields, six with seconds first, or @daily etc.',
  'mesh.schedule.timezone': 'A time zone such as Europe/Berlin. Default: UTC.',
  'mesh.schedule.concurrency':
    'If the last run is still active: forbid (default), replace or allow.',
  'mesh.schedule.missed': 'If a run was missed: run (default) or skip.',
}

function describe(label: string): string {
  const description = descriptions[label]
  if (description === undefined) {
    throw new Error(`${label} has no description in tools/packaging/label-reference.ts`)
  }
  return description
}

const withDescription = (label: string): string[] => [label, describe(label)]

/** Returns the reference in Markdown. */
export function labelReference(): string {
  const ingressRows = Object.entries(ingressOptions).map(([option, { values, protocol }]) => [
    ingressPrefix + option,
    [values].flat().join(', '),
    [protocol ?? 'tcp, http', ...(udpOptions.includes(option) ? ['udp'] : [])].join(', '),
    describe(option),
  ])
  const containerRows = [...containerOptions].map(([label, { values }]) => [
    label,
    values,
    describe(label),
  ])
  return [
    '# Labels',
    'These are labels of a service: `--label` on the command line, and `deploy.labels` in a stack\n' +
      'file. An unknown or malformed `mesh.` label is rejected.',
    '## Sites',
    "The [edge](../edge.md) also reads Traefik's labels.",
    markdownTable(['Label', 'Description'], [withDescription(routeLabel)]),
    '## Updates',
    markdownTable(['Label', 'Description'], [...durationLabels, stoppedLabel].map(withDescription)),
    '## Published ports',
    '`PORT` is the published port. See [Ingress](../ingress.md).',
    markdownTable(['Label', 'Values', 'Protocols', 'Description'], ingressRows),
    '## Containers',
    'A change replaces the tasks. See [Operations](../operations.md#container-labels).',
    markdownTable(['Label', 'Values', 'Description'], containerRows),
    '## Scheduled jobs',
    'See [Jobs](../jobs.md).',
    markdownTable(['Label', 'Description'], scheduleLabels.map(withDescription)),
  ].join('\n\n')
}
