import assert from 'node:assert/strict'
import { test } from 'node:test'
import { flagEntriesOf } from '#clients/traefik-import/deployment.ts'
import { translateTraefik } from '#clients/traefik-import/translate.ts'

test('a static option without which servers would fail is a risk, and no note', () => {
  const args = [
    '--entrypoints.web.address=:80',
    '--serversTransport.rootCAs=/ca.pem',
    '--serversTransport.maxIdleConnsPerHost=7',
    '--tcpServersTransport.tls.insecureSkipVerify=true',
  ]
  const { risks, notes } = translateTraefik(flagEntriesOf(args), {
    image: 'traefik:v3.7',
    args,
    env: {},
    ports: null,
    constraints: [],
    serviceLabels: {},
    containerLabels: {},
  })
  assert.deepEqual(
    risks.map(({ option }) => option),
    ['serversTransport.rootCAs', 'tcpServersTransport.tls'],
  )
  assert.doesNotMatch(notes.join(), /rootCAs/i)
})
