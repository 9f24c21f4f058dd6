// Renders the reference of the `mesh.*` labels from their table.

import { udpOptions } from '#model/labels/ingress-options.ts'
import { describeValues, type LabelSection } from '#model/labels/label-row.ts'
import { labelTable } from '#model/labels/mesh-labels.ts'
import { markdownTable } from './command-pages.ts'

/** The text below each heading, in the order of the page. */
const introductions: Readonly<Record<LabelSection, string>> = {
  Sites:
    "The [edge](../edge.md) also reads Traefik's labels, and the options apply to their routes too.",
  Services: 'See [Operations](../operations.md) and [Networks](../networks.md).',
  'Published ports':
    '`PORT` is the published port. See [Ingress](../ingress.md). A UDP port has only these options:\n' +
    `${udpOptions.map((option) => `\`${option}\``).join(', ')}.`,
  Containers: 'A change replaces the tasks. See [Operations](../operations.md#container-labels).',
  Jobs: 'See [Jobs](../jobs.md).',
  Traffic: 'See [Canaries](../canaries.md) and [Scaling](../scaling.md).',
  Volumes: 'See [Volumes](../volumes.md).',
  Backups: "They apply to the service's kept volumes. See [Backups](../backup.md).",
}

/** Returns the reference in Markdown. */
export function labelReference(): string {
  const blocks = [
    '# Labels',
    'These are labels of a service: `--label` on the command line, and `deploy.labels` in a stack\n' +
      'file. An unknown or malformed `mesh.` label is rejected. Durations have the units `ms`, `s`, `m`,\n' +
      '`h` and `d` (24 hours). To return to a default, remove the label; an empty value is rejected.',
  ]
  for (const [section, introduction] of Object.entries(introductions)) {
    const rows = [...labelTable]
      .filter(([, row]) => row.section === section)
      .map(([label, row]) => [
        label,
        describeValues(row),
        row.parent === undefined ? row.description : `${row.description} Needs ${row.parent}.`,
      ])
    blocks.push(
      `## ${section}`,
      introduction,
      markdownTable(['Label', 'Values', 'Description'], rows),
    )
  }
  return blocks.join('\n\n')
}
