import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ContainerInspectInfo } from 'dockerode'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import { DockerAccess } from '#node/containers/docker/docker-access.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { ExecSpec } from '#wire/task-session/protocol.ts'

const info = { Id: 'a', State: { Pid: 1 }, Mounts: [], HostConfig: {} }
const spec = { Cmd: ['true'], Env: [], Terminal: null } as unknown as ExecSpec

/** Runs a command in a container that is paused for two requests, and has stopped then. Returns the failure. */
async function execInPause(pausedForBackup: ReadonlySet<string>): Promise<string> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-access-'))
  let requests = 0
  await using engine = createServer((req, res) => {
    const headers = { 'content-type': 'application/json', connection: 'close' }
    if (!req.url?.endsWith('/exec')) return res.writeHead(200, headers).end('{"ApiVersion":"1.41"}')
    const message = `Container a is ${requests++ < 2 ? 'paused' : 'not running'}`
    return res.writeHead(409, headers).end(JSON.stringify({ message }))
  })
  const socketPath = join(folder.path, 'docker.sock')
  await once(engine.listen(socketPath), 'listening')

  const client = new DockerClient(socketPath)
  const calls = new DockerCalls(client.docker, clock)
  const deps = { client, calls, socketPath, clock, pausedForBackup }
  const access = new DockerAccess(info as unknown as ContainerInspectInfo, deps)
  return await access.exec(spec, new AbortController().signal).then(() => 'it ran', String)
}

test('a command waits for the end of a pause for a copy', async () => {
  assert.match(await execInPause(new Set(['a'])), /is not running/)
})

test("a command does not wait for an operator's pause", async () => {
  assert.match(await execInPause(new Set()), /is paused/)
})
