import assert from 'node:assert/strict'
import { test } from 'node:test'
import { regionOf } from '#node/backup/target-session.ts'

test('only the host name of a known provider gives a region', () => {
  const hosts = ['s3.eu-west-1.amazonaws.com', 's3.fr-par.scw.cloud', 's3.my-company.example.com']
  assert.deepEqual(hosts.map(regionOf), ['eu-west-1', 'fr-par', undefined])
})
