// Writes images into the storage of a test registry. That needs no engine, and takes milliseconds.
import { createHash, randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { pack } from 'tar-stream'
import which from 'which'

const digestOf = (data: Buffer): string =>
  `sha256:${createHash('sha256').update(data).digest('hex')}`

const json = (value: object): Buffer => Buffer.from(JSON.stringify(value))

function tarOf(name: string, data: Buffer): Promise<Buffer> {
  const archive = pack()
  archive.entry({ name, mode: 0o755, mtime: new Date(0) }, data)
  archive.finalize()
  return buffer(archive)
}

/**
 * Stores `name:tag` with two layers: `/busybox`, and `bytes` of random data.
 *
 * @param root - The `rootdirectory` of a docker-registry.
 * @returns The digest of its manifest.
 */
export async function storeImage(root: string, name: string, tag: string, bytes = 1024) {
  const write = (path: string, data: Buffer | string): void => {
    const file = join(root, 'docker/registry/v2', path)
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(file, data)
  }
  const store = (type: string, data: Buffer, folder = '_layers') => {
    const digest = digestOf(data)
    const hex = digest.slice('sha256:'.length)
    write(`blobs/sha256/${hex.slice(0, 2)}/${hex}/data`, data)
    write(`repositories/${name}/${folder}/sha256/${hex}/link`, digest)
    return { mediaType: `application/vnd.docker.${type}`, size: data.length, digest }
  }
  const layers = [
    await tarOf('busybox', readFileSync(which.sync('busybox'))),
    await tarOf('data', randomBytes(bytes)),
  ]
  const config = {
    architecture: process.arch === 'x64' ? 'amd64' : process.arch,
    os: 'linux',
    config: { Cmd: ['/busybox', 'sleep', '3600'], StopSignal: 'SIGKILL' },
    rootfs: { type: 'layers', diff_ids: layers.map(digestOf) },
  }
  const type = 'distribution.manifest.v2+json'
  const manifest = {
    schemaVersion: 2,
    mediaType: `application/vnd.docker.${type}`,
    config: store('container.image.v1+json', json(config)),
    layers: layers.map((tar) => store('image.rootfs.diff.tar.gzip', gzipSync(tar, { level: 0 }))),
  }
  const { digest } = store(type, json(manifest), '_manifests/revisions')
  write(`repositories/${name}/_manifests/tags/${tag}/current/link`, digest)
  return digest
}
