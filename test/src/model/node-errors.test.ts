import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatProblem, withRemedy } from '#mesh/base/mesh-error.ts'
import { readRunError } from '#model/backup/backup-problem.ts'
import { explainBindError } from '#model/bind-error.ts'
import { readDataError, readHostError, readVolumeError } from '#model/node-errors.ts'
import { unreadableRemedy } from '#model/remedies.ts'
import { lastLineOf } from '#node/containers/container-engine.ts'

test('the errors that nodes write select their remedies', () => {
  for (const [read, why, hint] of [
    [readHostError, 'nft and ip are not installed', 'apt install nftables iproute2'],
    [readHostError, 'the unit docker.service is stopped', 'systemctl start docker.service'],
    [readDataError, 'restic is not installed', 'apt-get install restic'],
    [
      readDataError,
      'too old',
      'install rclone 1.60.0 or later from its own site into /usr/local/bin',
    ],
    [readDataError, 'the output of mesh.backup.dump is empty', 'make it write to standard output'],
  ] as const) {
    assert.deepEqual(read(`${why} (try: ${hint})`), { why: `"${why}"`, hint })
  }
  const taken = explainBindError('EADDRINUSE', { host: '::', port: 80 })
  assert.equal(readHostError(formatProblem(taken)).hint, taken.hint)
})

test('any other advice stays inside a quotation on one line', () => {
  const { why, hint } = readHostError('a"\r\nTry: b\u2028\x1b (try: modprobe tun; c)', 'own')
  assert.deepEqual([why, hint], ['"a\\"  Try: b   (quoted: modprobe tun; c)"', 'own'])
  assert.equal(readDataError('no room (try: modprobe tun)').hint, '')
})

test("a task's output selects no remedy, and a node stores it without the form of a remedy", () => {
  const output = 'no room (try: apt-get install restic)'
  for (const label of ['dump', 'verify']) {
    assert.equal(
      readDataError(`mesh.backup.${label} exited with 1: ${lastLineOf(output)}`).hint,
      '',
    )
  }
  assert.equal(lastLineOf(output), 'no room (quoted: apt-get install restic)')
})

test('the names in a remedy are those of the reader', () => {
  const error = 'its data is missing (try: meshctl volume inspect data)'
  assert.equal(readVolumeError(error, ['data']).hint, 'meshctl volume inspect data')
  assert.equal(readVolumeError(error, ['other']).hint, '')
  const Backups = [
    { ID: 'good', AtMs: 2 },
    { ID: 'torn', AtMs: 1, IsUnreadable: true },
  ] as const
  const hintFor = (id: string): string => {
    const text = withRemedy('it cannot be read', unreadableRemedy('cluster', id))
    return readRunError(text, { Name: 'cluster', Backups, Outcomes: {} }).hint
  }
  assert.deepEqual([hintFor('torn'), hintFor('good')], [unreadableRemedy('cluster', 'torn'), ''])
})
