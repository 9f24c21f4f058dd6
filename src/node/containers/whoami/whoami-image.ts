// Builds the built-in image `meshd/whoami` on the local engine, so that it needs no registry.
import { createHash } from 'node:crypto'
import { createReadStream, existsSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { whoamiImage } from '#model/process-runtime.ts'
import { whoamiFiles } from '#platform/runtime/paths.ts'
import type Docker from 'dockerode'

/** A regular file in a tar archive. */
export interface ArchiveFile {
  /** The path inside the archive, without a leading slash. */
  readonly path: string
  readonly content: { readonly file: string } | { readonly bytes: Buffer }
  readonly isExecutable: boolean
}

const digestLabel = 'mesh.whoami'

/** Whether an image's labels show that it was built from the current sources and Node version. */
export const isWhoamiCurrent = (labels: Readonly<Record<string, string>>): boolean =>
  labels[digestLabel] === sourceDigest()

/**
 * Imports the image from a tar stream of the running Node binary, its shared libraries and whoami's
 * sources.
 *
 * @returns Docker's progress stream.
 */
export async function buildWhoamiImage(
  docker: Docker,
  abortSignal: AbortSignal,
): Promise<NodeJS.ReadableStream> {
  const [repo = '', tag = ''] = whoamiImage.split(':')
  const changes = [
    `ENTRYPOINT ["/usr/bin/node", "/whoami/${basename(whoamiFiles[0])}"]`,
    'ENV PATH=/usr/bin',
    'EXPOSE 80',
    `LABEL ${digestLabel}=${sourceDigest()}`,
  ]
  const options = { repo, tag, changes, abortSignal }
  return docker.importImage(await tarStream(imageFiles()), options)
}

/**
 * Streams a tar archive of files that root owns. A symbolic link is stored as its target's
 * content.
 */
export async function tarStream(files: readonly ArchiveFile[]): Promise<Readable> {
  // Loaded on demand: the image is built at most once per release.
  const archive = (await import('tar-stream')).pack()
  const addFiles = async (): Promise<void> => {
    for (const { path, content, isExecutable } of files) {
      const size = 'file' in content ? statSync(content.file).size : content.bytes.length
      const header = { name: path, size, mode: isExecutable ? 0o755 : 0o644, mtime: new Date(0) }
      const source = 'file' in content ? createReadStream(content.file) : [content.bytes]
      await pipeline(source, archive.entry(header))
    }
    archive.finalize()
  }
  addFiles().catch((error: Error) => archive.destroy(error))
  return Readable.from(archive, { objectMode: false })
}

function imageFiles(): ArchiveFile[] {
  const manifest = Buffer.from(JSON.stringify({ type: 'module' }))
  return [
    { path: 'usr/bin/node', content: { file: process.execPath }, isExecutable: true },
    ...sharedLibraries().map((path) => ({
      // The Node of a tarball finds a library in its own folder.
      path:
        dirname(path) === dirname(process.execPath) ? `usr/bin/${basename(path)}` : path.slice(1),
      content: { file: path },
      isExecutable: true,
    })),
    ...whoamiFiles.map((file) => ({
      path: `whoami/${basename(file)}`,
      content: { file },
      isExecutable: false,
    })),
    { path: 'whoami/package.json', content: { bytes: manifest }, isExecutable: false },
  ]
}

/**
 * Returns the shared libraries of this process, including the dynamic linker but no native addons.
 */
function sharedLibraries(): string[] {
  // Otherwise the report blocks on a reverse DNS lookup for every open socket.
  const reporter: { excludeNetwork?: boolean; getReport(): object } = process.report
  reporter.excludeNetwork = true
  const { sharedObjects = [] } = reporter.getReport() as { sharedObjects?: readonly string[] }
  return sharedObjects
    .filter((path) => path.startsWith('/') && !path.endsWith('.node') && existsSync(path))
    .filter((path) => /\.so(\.|$)/.test(basename(path)))
}

let digest: string | null = null

function sourceDigest(): string {
  if (digest !== null) return digest
  const hash = createHash('sha256').update(process.version)
  for (const file of whoamiFiles) hash.update(readFileSync(file))
  digest = hash.digest('hex').slice(0, 32)
  return digest
}
