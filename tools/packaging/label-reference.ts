// Renders the reference of the `mesh.*` labels from their table.

import { udpOptions } from '#model/labels/ingress-options.ts'
import { describeValues, type LabelSection } from '#model/labels/label-row.ts'
import { labelTable } from '#model/labels/mesh-labels.ts'
import { markdownTable } from './command-pages.ts'

/** The text below each heading, in the order of the page. */
const introductions: Readonly<Record<LabelSection, string>> = {
  Sites:
    "These labels publish a service through [the edge](../traffic/edge.md), meshd's built-in reverse proxy. You can use\n" +
    "Traefik's labels instead. The options that do not need `mesh.route` apply to those routes too.",
  Services: 'See [Running a cluster](../operate/cluster.md) and [Networks](../apps/networks.md).',
  'Published ports':
    'The [ingress](../traffic/ports.md) is the proxy that serves published ports on every node. Replace `PORT` with the\n' +
    'published port: for `8080:80`, write `mesh.ingress.8080.protocol=http`. A UDP port has only these options:\n' +
    `${udpOptions.map((option) => `\`${option}\``).join(', ')}.`,
  Containers:
    "These labels hold options of `docker run` that Swarm's services lack. If you change one of them, the tasks are\n" +
    'replaced. See [Running a cluster](../operate/cluster.md#container-labels).',
  Jobs: 'A job is a service whose tasks run to completion. See [Jobs](../apps/jobs.md).',
  Traffic:
    'See [Canaries](../apps/canaries.md) and [Scaling](../apps/scaling.md).\n\n' +
    'An entry of `mesh.sleep.ignore` has one of three forms:\n\n' +
    '- A path, such as `/health`. A final `*` matches any rest, as in `/status/*`. While the service sleeps, the request gets 200.\n' +
    '- `monitor:TEXT` matches a `User-Agent` that contains the text. While the service sleeps, the request gets 200.\n' +
    '- `crawler:TEXT` matches in the same way, but the request gets 503.',
  Volumes: 'See [Volumes](../data/volumes.md).',
  Backups:
    'These labels apply to the volumes that [tie your service to a node](../data/volumes.md#which-data-is-kept),\n' +
    'such as the named volume of a database with one replica. See [Backups](../data/backup.md).',
}

/** Returns the reference in Markdown. */
export function labelReference(): string {
  const blocks = [
    '# Labels',
    'You configure the features that Swarm lacks with labels of a service. Set them with `--label` on the command\n' +
      'line, or under `labels` or `deploy.labels` in a stack file. meshd rejects a `mesh.` label that is unknown or malformed.',
    'Durations have the units `ms`, `s`, `m`, `h` and `d` (24 hours). To return to a default, remove the label,\n' +
      'because an empty value is rejected.',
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
