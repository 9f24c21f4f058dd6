// Images that exist only in memory, and their push without `docker`.
import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { zstdCompressSync } from 'node:zlib'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { ImageBlob } from '#model/images/image.ts'

export const blobOf = (content: Buffer): ImageBlob => ({
  Digest: `sha256:${createHash('sha256').update(content).digest('hex')}`,
  Size: content.length,
})

export const compressed = (content: Buffer): Readable => Readable.from([zstdCompressSync(content)])

/** The config of an image whose layers have these digests. */
export const configOf = (diff_ids: readonly string[], architecture = 'amd64'): Buffer =>
  Buffer.from(JSON.stringify({ architecture, os: 'linux', rootfs: { type: 'layers', diff_ids } }))

/** The contents of an image. No engine could unpack its layers. */
export interface TestImage {
  readonly config: Buffer
  readonly layers: readonly Buffer[]
}

export function testImage(texts: readonly (string | Buffer)[], architecture?: string): TestImage {
  const layers = texts.map((text) => Buffer.from(text))
  const digests = layers.map((layer) => blobOf(layer).Digest)
  return { config: configOf(digests, architecture), layers }
}

/** Uploads every blob, and returns the digest of the image. */
export async function pushTestImage(
  client: MeshClient,
  name: string,
  { config, layers }: TestImage,
): Promise<string> {
  for (const blob of [config, ...layers]) {
    await client.uploadBlob(blobOf(blob).Digest, compressed(blob))
  }
  return (
    await client.call('POST /mesh/images/{*}/push', name, {
      body: { Config: blobOf(config).Digest },
    })
  ).Digest
}
