// The export of single layers. The test plays the engine; `test/long/images` has real engines.
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { CleanupScope } from '#clients/meshctl/image/cleanup-scope.ts'
import { exportByPush } from '#clients/meshctl/image/export-by-push.ts'
import { isPushFaster } from '#clients/meshctl/image/export-rules.ts'
import { TemporaryTag } from '#clients/meshctl/image/temporary-tag.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { eventually } from '#test/support/eventually.ts'
import { blobOf, testImage } from '#test/support/images/test-image.ts'

/** `tag` waits until the test has sent its files. `push` then hangs if there were none, ignores SIGTERM, and has a child that keeps its output open. */
const script = `#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >>calls
case $2 in
  tag) until [ -e sent ]; do sleep 0.02; done ;;
  push) trap '' TERM; [ -s sent ] || (while [ -e calls ]; do sleep 0.1; done) ;;
esac
`

const digestOf = (content: Buffer | string): string => blobOf(Buffer.from(content)).Digest
const { config, layers } = testImage(['base', 'top'])
const pushedTop = gzipSync('top')
const classic = { GraphDriver: { Name: 'overlay2' } }

const manifestOf = (ofConfig: Buffer): string =>
  JSON.stringify({
    config: { digest: digestOf(ofConfig) },
    layers: [gzipSync('base'), pushedTop].map((layer) => ({ digest: digestOf(layer) })),
  })

/** A blob, a manifest, or the question whether a blob exists. */
type EngineMessage = Buffer | string | { readonly asksFor: Buffer }

/** Exports the top layer of the image `Id`, while the engine's messages arrive. */
async function exportTop(Id: string, sent: readonly EngineMessage[], isKept = false) {
  await using outer = new CleanupScope()
  const bin = outer.makeFolder()
  writeFileSync(join(bin, 'docker'), script, { mode: 0o755 })
  const calls = () => readFileSync(join(bin, 'calls'), 'utf8')
  const env = { PATH: `${bin}:${process.env['PATH']}`, DOCKER_HOST: 'unix:///engine' }
  const RootFS = { Layers: layers.map(digestOf) }

  await using scope = new CleanupScope()
  const io = { env } as unknown as CliIo
  const exported = exportByPush(io, scope, new TemporaryTag(io, scope), {
    image: { Id, Os: 'linux', Architecture: 'amd64', RootFS, Size: 100_000, ...classic },
    missing: [digestOf('top')],
    presentBytes: 99_000,
    acceptsOtherLayers: () => Promise.resolve(isKept),
  }).then(
    (image) => image && Array.from(image.files, ([blob, { path }]) => [blob, readFileSync(path)]),
    () => 'failed',
  )
  const name = await eventually(() => /127\.\S+/.exec(calls())?.[0] ?? assert.fail())
  for (const body of sent) await send(`http://${name.replace('/', '/v2/')}`, body).catch(() => {})
  writeFileSync(join(bin, 'sent'), '.'.repeat(sent.length))

  const result = await exported
  await scope[Symbol.asyncDispose]()
  assert.ok(calls().endsWith(`image rm --force --no-prune ${name}\n`), calls())
  return result
}

async function send(repository: string, body: EngineMessage): Promise<unknown> {
  if (typeof body === 'string') {
    return fetch(`${repository}/manifests/latest`, { method: 'PUT', body })
  }
  if ('asksFor' in body) {
    return fetch(`${repository}/blobs/${digestOf(body.asksFor)}`, { method: 'HEAD' })
  }
  const { headers } = await fetch(`${repository}/blobs/uploads/`, { method: 'POST' })
  const upload = new URL(headers.get('location') ?? '', repository)
  return fetch(upload, { method: 'PUT', body: new Uint8Array(body) })
}

const manifest = manifestOf(config)
const wholePush = [pushedTop, config, manifest]
const expected = [
  [digestOf(config), config],
  [digestOf('top'), pushedTop],
]

test('a push is chosen if it skips much, and the classic store has little to compress', () => {
  const Size = 200e6
  const choices = (store: object) =>
    [0, 10e6, 100e6, 199e6].map((present) => isPushFaster({ Size, ...store }, present))
  assert.deepEqual(choices(classic), [false, false, false, true])
  assert.deepEqual(choices({ GraphDriver: { Name: 'overlayfs' } }), [false, false, true, true])
  assert.deepEqual(choices({ Descriptor: {} }), [false, false, true, true])
})

test('the id may be that of the config, the manifest or an index, and must lead to the config', async () => {
  const forged = Buffer.from('{}')
  const index = JSON.stringify({
    manifests: [
      { digest: digestOf(manifestOf(forged)), platform: { os: 'linux', architecture: 'arm64' } },
      { digest: digestOf(manifest), platform: { os: 'linux', architecture: 'amd64' } },
    ],
  })
  const forgery = [pushedTop, forged, manifestOf(forged)]

  assert.deepEqual(await exportTop(digestOf(config), wholePush), expected)
  assert.equal(await exportTop(digestOf(config), forgery), null)
  for (const root of [manifest, index]) {
    assert.deepEqual(await exportTop(digestOf(root), [...wholePush, root, ...forgery]), expected)
  }
})

test('a push without a missing layer is no export', async () => {
  assert.equal(await exportTop(digestOf(config), [config, manifest]), null)
})

test('only an engine that is kept may send layers that the cluster has', async () => {
  const sent = [Buffer.alloc(50_000), ...wholePush]
  assert.equal(await exportTop(digestOf(config), sent), 'failed')
  assert.deepEqual(await exportTop(digestOf(config), sent, true), expected)
})

test('an engine that skips all other layers may send more bytes than expected', async () => {
  const sent = [{ asksFor: gzipSync('base') }, Buffer.alloc(50_000), ...wholePush]
  assert.deepEqual(await exportTop(digestOf(config), sent), expected)
})

test('a push that never reaches the endpoint is ended', async () => {
  assert.equal(await exportTop(digestOf(config), []), 'failed')
})
