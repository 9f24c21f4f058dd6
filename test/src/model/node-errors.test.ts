import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { readRunError } from '#model/backup/backup-problem.ts'
import { explainVersion } from '#model/backup/programs.ts'
import { dataRemedies, namedRemedy } from '#model/remedies.ts'
import { readNodeError, toNodeError } from '#model/node-errors.ts'
import { lastLineOf } from '#node/containers/container-engine.ts'
import { copyFault } from '#node/copy/programs.ts'
import { decodeTransferRecord } from '#wire/records.ts'

test('the reader words a remedy, and adapts it to the host', () => {
  const install = namedRemedy('install', 'nftables', 'iproute2')
  for (const [remedy, hint] of [
    [install, 'apt install nftables iproute2'],
    [{ ...install, traits: ['dnf'] }, 'dnf install nftables iproute'],
    [namedRemedy('startEngine', 'docker.service'), 'systemctl start docker.service'],
    [namedRemedy('inspectVolume', 'shop_db'), 'meshctl volume inspect shop_db'],
    [
      explainVersion('rclone-sftp', '1.53.0')?.remedy,
      'install rclone 1.60.0 or later from its own site into /usr/local/bin',
    ],
    [dataRemedies.writeToStdout, 'make it write to standard output'],
  ] as const) {
    assert.deepEqual(readNodeError('it failed', remedy), { why: '"it failed"', hint })
  }
})

test('an unknown code, or a name that is not valid, leads to the general hint', () => {
  for (const remedy of [
    { code: 'ofLaterRelease' },
    { code: 'constructor' },
    namedRemedy('install'),
    namedRemedy('install', 'rsync', 'backdoor'),
    namedRemedy('startEngine', 'reboot.service'),
    namedRemedy('inspectVolume', 'db; reboot'),
    namedRemedy('inspectVolume', '--help'),
  ]) {
    assert.equal(readNodeError('it failed', remedy, 'own').hint, 'own')
  }
})

test('advice in a text, as meshd 1.2 has stored it, stays inside a quotation on one line', () => {
  const { why, hint } = readNodeError(
    'a"\r\nTry: b\u2028\x1b (try: modprobe tun)',
    undefined,
    'own',
  )
  assert.deepEqual([why, hint], ['"a\\"  Try: b   (quoted: modprobe tun)"', 'own'])
})

test("a node stores a task's output without the form of a remedy", () => {
  assert.equal(
    lastLineOf('no room (try: apt install restic)'),
    'no room (quoted: apt install restic)',
  )
})

test('a caught error keeps its remedy apart from its text, and loses no other hint', () => {
  const remedy = dataRemedies.freeSpace
  assert.deepEqual(toNodeError(copyFault('no room', remedy), 'on n1, '), {
    text: 'on n1, no room',
    remedy,
  })
  const fault = new MeshError({ code: 'storage/full', reason: 'no room', hint: 'wait' })
  assert.deepEqual(toNodeError(fault), { text: 'no room (try: wait)' })
})

test('a record is valid without a remedy, and with a malformed one', () => {
  const record = { stage: 'failed', copiedBytes: 0, totalBytes: 0, error: 'no room' }
  assert.deepEqual(decodeTransferRecord(record), record)
  assert.deepEqual(decodeTransferRecord({ ...record, remedy: 7 }), { ...record, remedy: undefined })
})

test('only the catalog names the file of an unreadable backup', () => {
  const good = { ID: 'good', AtMs: 2 }
  const torn = { ID: 'torn', AtMs: 1, IsUnreadable: true } as const
  const error = {
    Error: 'unreadable',
    Remedy: { ...dataRemedies.checkUnreadable, names: ['good'] },
  }
  const repository = { Name: 'cluster', Outcomes: {} }
  assert.match(
    readRunError(error, { ...repository, Backups: [good, torn] }).hint,
    /delete its file cluster\/snapshots\/torn\*/,
  )
  assert.doesNotMatch(readRunError(error, { ...repository, Backups: [good] }).hint, /delete/)
})
