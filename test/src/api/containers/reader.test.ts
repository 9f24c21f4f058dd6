import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lineForReader } from '#api/events/engine-events.ts'
import { startApi } from '#test/support/api-server.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'
import { userCallerOf } from '../user-caller.ts'

const containerWith = (Output: string) => ({
  Config: { Labels: { 'com.docker.compose.project': 'shop' } },
  State: { Health: { Status: 'healthy', Log: [{ ExitCode: 0, Output }] } },
})

test('a reader gets no output of a health check, with or without an overlay network', async () => {
  await using engine = await startEngine()
  const caller = { kind: 'local' } as const
  await using server = await startApi({ engine: dockerAt(engine.socketPath) }, { caller })
  engine.responses.set('GET /networks', [])
  for (const path of ['json', 'json/']) {
    engine.responses.set(`GET /containers/a/${path}`, containerWith('canary'))
  }
  const reader = await userCallerOf(server, 'reader')
  const deployer = await userCallerOf(server, 'deployer')
  const paths = ['/containers/a/json', '/v1.41/containers/a/json?size=1', '/containers/a/json/']
  for (const Name of ['first', 'second']) {
    for (const [user, output] of [
      [reader, '[hidden]'],
      [deployer, 'canary'],
    ] as const) {
      Object.assign(caller, user)
      for (const path of paths) {
        assert.deepEqual((await server.call('GET', path)).json, containerWith(output), path)
      }
    }
    await server.call('POST', '/networks/create', { Name, Driver: 'overlay' })
  }
})

const documents = (value: string) => {
  const Labels = { 'prometheus-job': 'web', 'mesh.slot': '1', 'mesh.route.password': value }
  const Config = { Env: [`PW=${value}`, 'BARE'], Cmd: [value], Entrypoint: null, Labels }
  const volume = { Name: 'a', Options: { o: value } }
  const HostConfig = { LogConfig: { Type: 'splunk', Config: { token: value } }, Memory: 2 ** 60 }
  return Object.entries({
    '/containers/json': [{ Command: value, Labels }],
    '/containers/logs/json': { Path: 'sh', Args: [value], Config, HostConfig },
    '/images/json': [{ Labels }],
    '/images/team/app:1/json': { Config, ContainerConfig: Config },
    '/images/a/history': ['ARG TOKEN=', '/bin/sh -c #(nop)  ENV A=', 'RUN ', ''].map((start) => ({
      CreatedBy: start + value,
    })),
    '/volumes': { Volumes: [volume] },
    '/volumes/a': volume,
    '/system/df': { Containers: [{ Command: value }], BuildCache: [{ Description: value }] },
  })
}

test("a reader gets the names of the engine's variables, build arguments, labels and options, without values", async () => {
  await using engine = await startEngine()
  const caller = { kind: 'local' } as const
  await using server = await startApi({ engine: dockerAt(engine.socketPath) }, { caller })
  engine.responses.set('GET /networks', [])
  for (const [path, body] of documents('|1 canary B=c')) engine.responses.set(`GET ${path}`, body)
  const reader = await userCallerOf(server, 'reader')
  const deployer = await userCallerOf(server, 'deployer')

  for (const [user, value] of [
    [deployer, '|1 canary B=c'],
    [reader, '[hidden]'],
  ] as const) {
    Object.assign(caller, user)
    for (const [path, body] of documents(value)) {
      assert.deepEqual((await server.call('GET', path)).json, body, path)
    }
  }

  const engineLists = ['/containers/json', '/images/json', '/events', '/networks']
  const clusterLists = ['/services', '/tasks', '/secrets', '/configs', '/nodes']
  for (const path of [...engineLists, ...clusterLists]) {
    const filtered = (label: string) =>
      server.call(
        'GET',
        `${path}?until=1&filters=${encodeURIComponent(JSON.stringify({ label: [label] }))}`,
      )
    assert.equal((await filtered('key=guess')).status, 403, path)
    assert.equal((await filtered('key')).status, 200, path)
    assert.equal((await filtered('com.docker.stack.namespace=shop')).status, 200, path)
  }
  const byNodeLabel = encodeURIComponent(JSON.stringify({ 'node.label': ['key=guess'] }))
  assert.equal((await server.call('GET', `/nodes?filters=${byNodeLabel}`)).status, 403)
})

test("a reader gets no values of the engine's own labels and networks, and no details of a log", async () => {
  await using engine = await startEngine()
  const caller = { kind: 'local' } as const
  await using server = await startApi({ engine: dockerAt(engine.socketPath) }, { caller })
  const values = { key: 'canary' }
  const network = { Name: 'lan', Id: 'a'.repeat(64), Labels: values, Options: values }
  engine.responses.set('GET /networks', [network])
  engine.responses.set('GET /networks/lan', network)
  engine.responses.set('GET /info', { Labels: ['key=canary'] })
  const reader = await userCallerOf(server, 'reader')
  const deployer = await userCallerOf(server, 'deployer')

  for (const user of [reader, deployer]) {
    Object.assign(caller, user)
    for (const path of ['/networks', '/networks/lan', '/networks/lan?scope=local', '/info']) {
      const { text } = await server.call('GET', path)
      assert.match(text, /"key/, path)
      assert.equal(text.includes('canary'), user === deployer, path)
    }

    // The fake engine echoes the request.
    const { text } = await server.call('GET', '/containers/a/logs?stdout=1&details=1')
    assert.equal(text.split('?')[1], user === deployer ? 'stdout=1&details=1' : 'stdout=1')
  }
})

const line = (Action: string, key: string) => {
  const Attributes = { name: 'db', exitCode: '1', 'mesh.service': 'db', key }
  return `${JSON.stringify({ Type: 'container', Action, Actor: { Attributes } }).slice(0, -1)},"timeNano":1799457799123456789}`
}

test("a reader gets a container's events without commands and the values of labels", () => {
  assert.equal(
    lineForReader(line('exec_start: sh -c "canary"', 'canary')),
    line('exec_start', '[hidden]'),
  )
  const reload = { Type: 'daemon', Actor: { Attributes: { labels: '["key=canary"]' } } }
  assert.doesNotMatch(lineForReader(JSON.stringify(reload)), /canary/)
})
