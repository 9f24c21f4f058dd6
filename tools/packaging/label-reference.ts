// Renders the reference of the `mesh.*` labels. All of it comes from the tables of the parsers.

import { routeLabel } from '#model/edge/mesh-route.ts'
import { scheduleLabels } from '#model/jobs/schedule.ts'
import { backupLabels } from '#model/labels/backup-labels.ts'
import { containerOptions } from '#model/labels/container-options.ts'
import { ingressOptions, udpOptions } from '#model/labels/ingress-options.ts'
import { serviceLabels } from '#model/labels/mesh-labels.ts'
import { trafficLabels } from '#model/labels/traffic-labels.ts'
import { markdownTable } from './command-pages.ts'

const ingressPrefix = 'mesh.ingress.PORT.'

/** Returns the reference in Markdown. */
export function labelReference(): string {
  const ingressRows = Object.entries(ingressOptions).map(([option, spec]) => [
    ingressPrefix + option,
    [spec.values].flat().join(', '),
    [spec.protocol ?? 'tcp, http', ...(udpOptions.includes(option) ? ['udp'] : [])].join(', '),
    spec.description,
  ])
  const containerRows = [...containerOptions].map(([label, spec]) => [
    label,
    spec.values,
    spec.description,
  ])
  const serviceRows = [...serviceLabels].map(([label, { description }]) => [label, description])
  return [
    '# Labels',
    'These are labels of a service: `--label` on the command line, and `deploy.labels` in a stack\n' +
      'file. An unknown or malformed `mesh.` label is rejected.',
    '## Sites',
    "The [edge](../edge.md) also reads Traefik's labels.",
    markdownTable(
      ['Label', 'Description'],
      serviceRows.filter(([label]) => label === routeLabel),
    ),
    '## Updates',
    markdownTable(
      ['Label', 'Description'],
      serviceRows.filter(([label]) => label !== routeLabel),
    ),
    '## Published ports',
    '`PORT` is the published port. See [Ingress](../ingress.md).',
    markdownTable(['Label', 'Values', 'Protocols', 'Description'], ingressRows),
    '## Containers',
    'A change replaces the tasks. See [Operations](../operations.md#container-labels).',
    markdownTable(['Label', 'Values', 'Description'], containerRows),
    '## Scheduled jobs',
    'See [Jobs](../jobs.md).',
    markdownTable(['Label', 'Description'], [...scheduleLabels]),
    '## Traffic',
    'See [Releases](../releases.md) and [Scaling](../scaling.md).',
    markdownTable(
      ['Label', 'Description'],
      [...trafficLabels].map(([label, { description }]) => [label, description]),
    ),
    '## Backups',
    "They apply to the service's kept volumes. See [Backups](../backup.md).",
    markdownTable(['Label', 'Description'], [...backupLabels]),
  ].join('\n\n')
}
