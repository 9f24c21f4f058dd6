import assert from 'node:assert/strict'
import { test } from 'node:test'
import type Docker from 'dockerode'
import { pack } from 'tar-stream'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import { FolderReader } from '#node/containers/docker/folder-digest.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

const ofImage = { image: 'app', path: '/app' }
const ofVolume = { ...ofImage, mount: { Type: 'volume', Source: 'data', Target: '/data' } } as const
const notFound = () => Promise.reject(Object.assign(new Error('not found'), { statusCode: 404 }))

function archiveOf(files: Readonly<Record<string, string>>) {
  const archive = pack()
  archive.entry({ name: './', type: 'directory' })
  for (const [name, text] of Object.entries(files)) archive.entry({ name }, text)
  archive.finalize()
  return Promise.resolve(archive)
}

/** A reader on an engine whose container has these files at every path, or no such path. */
function readerOf(files: Readonly<Record<string, string>> | null, isPruned = false): FolderReader {
  const container = {
    getArchive: () => (files === null ? notFound() : archiveOf(files)),
    inspect: () => (isPruned ? notFound() : Promise.resolve({})),
    remove: () => Promise.resolve(),
  }
  const docker = {
    createContainer: () => Promise.resolve({ id: 'c' }),
    getContainer: () => container,
  }
  const calls = new DockerCalls(docker as unknown as Docker, systemClock)
  return new FolderReader({ cluster: 'c', node: 'n' }, calls)
}

const digestOf = async (files: Record<string, string>): Promise<string> =>
  (await readerOf(files).digest(ofVolume, ['/app/point'])).digest

test('a digest follows names and contents, but not their order or mount points', async () => {
  const { digest } = await readerOf({ a: '1', b: '2' }).digest(ofImage, [])
  assert.equal(await digestOf({ b: '2', a: '1', point: '' }), digest)
  for (const files of [{ b: '3' }, { b: '2', c: '' }, { b: '2', point: 'data' }, { c: '2' }]) {
    assert.notEqual(await digestOf({ a: '1', ...files }), digest)
  }
})

test('only a folder that an image is seen to lack counts as empty', async () => {
  assert.equal((await readerOf(null).digest(ofImage, [])).files, 0)
  await assert.rejects(readerOf(null, true).digest(ofImage, []), /cannot read the files/)
  await assert.rejects(readerOf(null).digest(ofVolume, []), /cannot read the files/)
})
