// `doctor --bundle`. The daemons remove secrets before they respond, so nothing is redacted here.
import { open, rename, rm } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { pack } from 'tar-stream'
import { printable } from '#mesh/base/mesh-error.ts'
import type { NodeFiles } from '#model/responses/extensions.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { countOf } from '#model/formats/words.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { fileError, toCommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { formatReport } from './doctor.ts'

/** The number of nodes that are read at the same time. */
const concurrency = 16

type BundleFile = readonly [path: string, text: string]

/**
 * `doctor --bundle`: saves the doctor's report, the cluster's state and each node's debug files as
 * a tar.gz. A node that does not respond is named in a warning, and in its folder.
 *
 * @throws CommandError if the file cannot be written.
 */
export async function saveBundle(session: Session, file: string | true): Promise<void> {
  const { io, client } = session
  const now = new Date(io.nowMs())
  const root = `meshd-debug-${now.toISOString().replace(/[-:]|\.\d+/g, '')}`
  const path = file === true ? `${root}.tar.gz` : file

  // The state comes first, because it needs a higher role and no waiting.
  const state = await client.call('GET /mesh/debug/state')
  const report = await client.call('GET /mesh/doctor')

  let collected = 0
  async function* listFiles(): AsyncGenerator<BundleFile> {
    yield ['bundle.json', toJson({ CreatedAt: now, MeshctlVersion: productVersion })]
    yield ['doctor.txt', formatReport(report, { verbose: true })]
    yield ['doctor.json', toJson(report)]
    for (const [kind, objects] of Map.groupBy(state, ({ Kind }) => Kind)) {
      yield [`state/${toFileName(kind)}.json`, toJson(objects)]
    }

    for await (const [{ ID, Name }, result] of readNodes(session, report.Nodes)) {
      const folder = `nodes/${toFileName(`${Name}-${ID.slice(0, 6)}`)}`
      if ('Error' in result) {
        const message = printable(`${Name} is missing from the bundle: it ${result.Error}`)
        io.err(`warning: ${message}\n`)
        yield [`${folder}/error.txt`, `${message}\n`]
        continue
      }
      collected++
      for (const [name, text] of Object.entries(result.Files)) {
        yield [`${folder}/${toFileName(name)}`, text]
      }
    }
  }

  await writeArchive(path, root, listFiles()).catch((error: unknown) => {
    throw fileError(`cannot write ${path}`, error)
  })
  io.out(`Saved ${collected} of ${countOf(report.Nodes.length, 'node')} to ${path}\n`)
}

const toJson = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`

const toFileName = (text: string): string => text.replace(/^\.|[^\w.-]/g, '_')

async function* readNodes({ client }: Session, nodes: DoctorReport['Nodes']) {
  // Nodes that did not respond to the doctor share batches, so that their timeouts overlap.
  const sorted = nodes.toSorted((a, b) => Number(b.IsChecked) - Number(a.IsChecked))
  for (let at = 0; at < sorted.length; at += concurrency) {
    const batch = sorted.slice(at, at + concurrency).map(async (node) => {
      const result = await client
        .call('GET /mesh/debug/nodes/{}', node.ID)
        .catch((error): NodeFiles => ({ Error: `failed: ${toCommandError(error).message}` }))
      return [node, result] as const
    })
    yield* await Promise.all(batch)
  }
}

async function writeArchive(
  path: string,
  root: string,
  files: AsyncIterable<BundleFile>,
): Promise<void> {
  const temporary = `${path}.part`
  await rm(temporary, { force: true })
  const file = await open(temporary, 'wx', 0o600)

  const archive = pack()
  const addFiles = async (): Promise<void> => {
    for await (const [name, text] of files) {
      await new Promise<void>((resolve, reject) => {
        const header = { name: `${root}/${name}`, mode: 0o600 }
        archive.entry(header, text, (error) => (error ? reject(error) : resolve()))
      })
    }
    archive.finalize()
  }

  try {
    await Promise.all([pipeline(archive, createGzip(), file.createWriteStream()), addFiles()])
    await rename(temporary, path)
  } finally {
    archive.destroy()
    await rm(temporary, { force: true })
  }
}
