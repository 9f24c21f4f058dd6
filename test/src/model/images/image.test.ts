import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { manifestOf } from '#model/images/image.ts'
import { imageGrantsOf } from '#model/cluster/projection.ts'

test('the text of a manifest is the one whose digest stored specs have', () => {
  const blobs = {
    Config: { Size: 2, Digest: 'sha256:c' },
    Layers: [{ Digest: 'sha256:l', Size: 9 }],
  }
  assert.equal(
    manifestOf(blobs),
    '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",' +
      '"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:c","size":2},' +
      '"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"sha256:l","size":9}]}',
  )
})

test('only the destination of a moving volume is granted the images of its services', () => {
  const body = { Transfer: { To: 'b', Images: [{ Image: 'db' }, { Image: 'app:1@sha256:a' }] } }
  const times = { version: 1, createdAtMs: 0, updatedAtMs: 0 }
  const volume = { kind: 'volume', id: 'v', claims: [], body, ...times }
  assert.deepEqual(imageGrantsOf(volume, nodeId('a')), [])
  assert.deepEqual(imageGrantsOf(volume, nodeId('b')), [
    { kind: 'image-tag', id: 'db:latest' },
    { kind: 'image', id: 'sha256:a' },
  ])
})
