import assert from 'node:assert/strict'
import { test } from 'node:test'
import { wrongTokenReason } from '#mesh/wire/join-message.ts'
import * as phrases from '#model/phrases.ts'

test('keeps the phrases that 0.8 writes and reads, because both releases share a cluster', () => {
  const current = Object.values(phrases).flatMap((group): string[] => Object.values(group))
  const released = [
    'the cluster lacks',
    'too little space',
    'it expired',
    'route ',
    'no route matches this request',
    'the swarm setting',
    'the engine is rootless',
    'this node is outbound only',
    'no suitable node',
    'restarting: ',
    'non-zero exit',
    'unhealthy',
    'looking for existing data',
    'gets its home',
    'is being moved',
    'backup target',
    'is nearly full',
    'mesh.backup.dump exited',
    'the output of mesh.backup.dump is empty',
    'mesh.backup.verify exited',
    'does not respond',
    'is cut off',
    'was cut',
    'the connection ended',
    'has locked the repository',
    'being prepared',
    'too many streams',
    'does not serve this kind',
  ]
  assert.deepEqual(
    released.filter((phrase) => !current.includes(phrase)),
    [],
  )
  assert.equal(wrongTokenReason, 'the token is not valid (wrong, or rotated since)')
})
