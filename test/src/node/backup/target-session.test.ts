import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findFullError } from '#node/backup/full-target.ts'
import { regionOf } from '#node/backup/target-session.ts'

test('only the host name of a known provider gives a region', () => {
  const hosts = ['s3.eu-west-1.amazonaws.com', 's3.fr-par.scw.cloud', 's3.my-company.example.com']
  assert.deepEqual(hosts.map(regionOf), ['eu-west-1', 'fr-par', undefined])
})

test('a full target is told from other failures, and from a full disk of the calling node', () => {
  const errors = [
    'Post request put error: preallocate: file too big for remaining disk space',
    'Post request put error: Update ReadFrom failed: sftp: "Failure" (SSH_FX_FAILURE)',
    'Save(<data/19a312b3af>) returned error, retrying after 1s: Write: sftp: "Failure" (SSH_FX_FAILURE)',
    'write /tmp/meshd-restic-x/restic-temp-pack-1: no space left on device',
    'server response unexpected: 500 Internal Server Error (500)',
  ]
  assert.deepEqual(errors.filter(findFullError), errors.slice(0, 3))
})
