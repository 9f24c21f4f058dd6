import assert from 'node:assert/strict'
import { test } from 'node:test'
import { splitRemedy } from '#mesh/base/mesh-error.ts'
import { lastErrorOf, regionOf } from '#node/backup/target-session.ts'

test('an rclone that cannot pin a host key is reported with the version to install', () => {
  const error = lastErrorOf('Error: unknown flag: --sftp-known-hosts-file\nUsage:\n')
  assert.match(splitRemedy(error)[1], /install rclone 1\.54 or later/)
})

test('only the host name of a known provider gives a region', () => {
  const hosts = ['s3.eu-west-1.amazonaws.com', 's3.fr-par.scw.cloud', 's3.my-company.example.com']
  assert.deepEqual(hosts.map(regionOf), ['eu-west-1', 'fr-par', undefined])
})
