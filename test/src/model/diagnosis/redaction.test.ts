import assert from 'node:assert/strict'
import { test } from 'node:test'
import { redactLogLine, redactTaskError, redactValue } from '#model/diagnosis/redaction.ts'
import { LogTail } from '#platform/runtime/log/log-tail.ts'

test('a spec keeps its structure, and loses every value that is not allowed', () => {
  const Labels = {
    Name: 'MARKER',
    'traefik.http.routers.a.rule': 'Host(`a.test`)',
    'traefik.http.routers.b.rule': 'Host(`a.test`) && Query(`k`, `MARKER`)',
    'traefik.http.middlewares.m.basicauth.users': 'me:MARKER',
  }
  const ContainerSpec = {
    Image: 'web:1',
    Env: ['A=MARKER', 'MARKER'],
    Command: ['MARKER'],
    Args: ['-pMARKER'],
    Healthcheck: { Test: ['CMD', 'MARKER'], Retries: 3 },
    PullOptions: { RegistryAuth: 'MARKER' },
    Mounts: [{ VolumeOptions: { DriverConfig: { Options: { Name: 'MARKER' } } } }],
    FutureField: { Name: 'MARKER' },
  }
  const LogDriver = { Name: 'splunk', Options: { Name: 'MARKER' } }
  const text = JSON.stringify(
    redactValue({
      Spec: { Labels, Data: 'MARKER', TaskTemplate: { ContainerSpec, LogDriver } },
      Secrets: { CaKeyPem: 'MARKER', JoinSecrets: { Worker: 'MARKER' }, GossipKeys: ['MARKER'] },
      middlewares: [{ kind: 'forward-auth', address: 'MARKER' }],
      join: { token: 'MARKER' },
    }),
  )
  assert.doesNotMatch(text, /MARKER/)
  for (const kept of ['web:1', 'A=[redacted]', '"Retries":3', '"Host(`a.test`)"', 'forward-auth']) {
    assert.ok(text.includes(kept), kept)
  }
})

test('the error of a task keeps its first words and known causes', () => {
  const errors = {
    'task: non-zero exit (1)': 'task [redacted] non-zero exit (1)',
    'spawn mysql secret ENOENT': 'spawn [redacted] ENOENT',
    'cannot start: exec: "a -p secret": executable file not found in $PATH':
      'cannot start [redacted] executable file not found',
    started: 'started',
  }
  assert.deepEqual(Object.keys(errors).map(redactTaskError), Object.values(errors))
})

test('a log line loses the credentials, path and query of URLs, and quoted arguments', () => {
  const line = {
    msg: 'see https://me:MARKER@ca.test/MARKER?k=MARKER now',
    path: '/build?buildargs=MARKER',
    task: 'id',
    err: 'cannot start: "MARKER"',
  }
  assert.deepEqual(JSON.parse(redactLogLine(JSON.stringify(line))), {
    msg: 'see https://ca.test now',
    path: '/build',
    task: 'id',
    err: 'cannot start [redacted]',
  })
  assert.doesNotMatch(redactLogLine('{"MARKER'), /MARKER/)
})

test('a log tail keeps the newest lines that fit', () => {
  const tail = new LogTail(10)
  for (const line of ['one', 'two', 'three', 'four']) tail.add(line)
  assert.deepEqual(tail.lines, ['three', 'four'])
  assert.deepEqual([tail.take(), tail.take()], [['three', 'four'], []])
})
