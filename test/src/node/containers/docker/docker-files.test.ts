import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import type { ContainerInspectInfo } from 'dockerode'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerFiles } from '#node/containers/docker/docker-files.ts'

test('a path in a tmpfs is refused, also behind a link, but not a volume inside one', async (context) => {
  const dir = mkdtempSync(join(tmpdir(), 'files-'))
  context.after(() => rmSync(dir, { recursive: true }))
  await using engine = createServer((request, response) => {
    const isLink = request.url?.includes('path=%2Fvar%2Frun&') === true
    const stat = isLink ? { mode: 2 ** 27, linkTarget: '/run' } : { mode: 2 ** 31, linkTarget: '' }
    response.setHeader('x-docker-container-path-stat', btoa(JSON.stringify(stat)))
    response.setHeader('content-type', 'application/json')
    response.end(JSON.stringify({ ApiVersion: '1.47', Version: '28.0.0', State: {} }))
  })
  await once(engine.listen(join(dir, 'socket')), 'listening')

  const Mounts = [
    { Type: 'tmpfs', Source: '', Destination: '/run' },
    { Type: 'bind', Source: dir, Destination: '/run/data' },
  ]
  const info = { Id: 'id', Mounts, HostConfig: { Tmpfs: { '/cache': 'uid=1' } } }
  const client = new DockerClient(join(dir, 'socket'))
  const files = new DockerFiles(info as unknown as ContainerInspectInfo, client, (call) => call())
  const { signal } = context
  const calls = [
    (path: string) => files.stat(path, signal),
    async (path: string) => (await files.read(path, signal)).toArray(),
    (path: string) => files.write(path, Readable.from([]), signal),
  ]

  for (const call of calls) {
    for (const path of ['/run', '/run/.', '/cache/a', '/dev/shm', '/var/run/app']) {
      await assert.rejects(call(path), /tmpfs.*exec -i.* with tar/, path)
    }
    for (const path of ['/', '/runner', '/run/data/a', '/var/run/data']) await call(path)
  }
})

test("the engine's request for an archive does not last as long as a slow client", async (context) => {
  const dir = mkdtempSync(join(tmpdir(), 'files-'))
  context.after(() => rmSync(dir, { recursive: true }))
  const content = randomBytes(8 * 1024 ** 2)
  const sent = Promise.withResolvers<void>()
  const uploads: Promise<Buffer>[] = []
  await using engine = createServer((request, response) => {
    if (request.method === 'PUT') uploads.push(buffer(request).finally(() => response.end()))
    else if (request.url?.includes('/archive')) response.end(content, sent.resolve)
    else {
      response.setHeader('content-type', 'application/json')
      response.end(JSON.stringify({ ApiVersion: '1.47', Version: '28.0.0', State: {} }))
    }
  })
  await once(engine.listen(join(dir, 'socket')), 'listening')
  const info = { Id: 'id', Mounts: [], HostConfig: {} } as unknown as ContainerInspectInfo
  const files = new DockerFiles(info, new DockerClient(join(dir, 'socket')), (call) => call())

  const unread = await files.read('/data', context.signal)
  await sent.promise
  assert.ok(content.equals(await buffer(unread)))

  const client = new PassThrough()
  const written = files.write('/data', client, context.signal)
  client.write(content)
  await once(client, 'drain')
  assert.equal(uploads.length, 0)
  client.end()
  await written
  assert.ok(content.equals(await (uploads[0] ?? assert.fail())))
})
