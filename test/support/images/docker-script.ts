// A script in place of `docker`, in the folder `bin` of an image cluster.
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { pack } from 'tar-stream'
import type { ImageCluster } from './image-cluster.ts'
import { blobOf, type TestImage } from './test-image.ts'

const script = `#!/bin/sh
cd "$(dirname "$0")"
case "$1 $DOCKER_CONTEXT" in
  context*) echo "$DOCKER_CONTEXT"; exit ;;
  'version cluster') echo meshd; exit ;;
  'version stopped') exit 1 ;;
  version*) echo 'Docker Engine'; exit ;;
esac
echo "$DOCKER_CONTEXT $1 $2" >>calls
echo "$*" >>arguments
case "$*" in
  *absent | *.tar) echo 'No such image' >&2; exit 1 ;;
  'image inspect --platform=linux/amd64 '*) cat selected.json ;;
  'image inspect '*) cat inspect.json ;;
  'image ls '*) cat listing ;;
  'image save '*) cat image.tar ;;
  *broken*) exit 1 ;;
esac
`

type Layout = 'legacy' | 'classic' | 'containerd' | 'podman'

/** Makes the engine hold `image`. Its archive lacks the layer at the index `omitted`. */
export async function holdImage(
  { root }: ImageCluster,
  image: TestImage,
  layout: Layout,
  omitted = -1,
) {
  const bin = join(root, 'bin')
  mkdirSync(bin, { recursive: true })
  writeFileSync(join(bin, 'docker'), script, { mode: 0o755 })
  for (const log of ['calls', 'arguments']) writeFileSync(join(bin, log), '')
  const archive = pack()
  const names = [image.config, ...image.layers].map((content, at, all) => {
    const stored = layout === 'containerd' && at > 0 ? gzipSync(content) : content
    const hex = blobOf(stored).Digest.slice(7)
    const name = layout === 'legacy' ? `${at}/layer.tar` : `blobs/sha256/${hex}`
    const firstAt = all.findIndex((other) => other.equals(content))
    if (firstAt < at) archive.entry({ name, type: 'symlink', linkname: `../${firstAt}/layer.tar` })
    else if (at === 0 || at !== omitted + 1) archive.entry({ name }, stored)
    return name
  })
  const manifest = [{ Config: names[0], Layers: names.slice(1) }]
  archive.entry({ name: 'manifest.json' }, JSON.stringify(manifest))
  archive.finalize()
  writeFileSync(join(bin, 'image.tar'), await buffer(archive))
  const Id = blobOf(layout === 'containerd' ? Buffer.from('index') : image.config).Digest
  const RootFS = { Layers: image.layers.map((layer) => blobOf(layer).Digest) }
  const { architecture } = JSON.parse(String(image.config)) as { architecture: string }
  const inspected = {
    Id: layout === 'podman' ? Id.replace('sha256:', '') : Id,
    Os: 'linux',
    Architecture: architecture,
    RootFS,
  }
  writeFileSync(join(bin, 'inspect.json'), JSON.stringify([inspected]))
}
