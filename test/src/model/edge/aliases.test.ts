import assert from 'node:assert/strict'
import { test } from 'node:test'
import { aliasesOfContainer, aliasesOfService } from '#model/edge/aliases/from-traefik.ts'
import { flagEntriesOf } from '#clients/traefik-import/deployment.ts'
import { translateTraefik } from '#clients/traefik-import/translate.ts'
import { formatEntryPort } from '#model/edge/settings.ts'

const Ports = { web: 80 }

test("a container's names and fixed addresses become aliases on its own bridge networks", () => {
  const proxy = {
    Aliases: ['traefik', 'a'.repeat(12), 'sso.test'],
    IPAMConfig: { IPv4Address: '172.30.0.200' },
  }
  const Networks = { proxy, other: { Aliases: null }, bridge: {}, lan: {} }
  const container = {
    Id: 'a'.repeat(64),
    Name: '/traefik',
    Config: { Hostname: 'gate' },
    NetworkSettings: { Networks },
  }
  const networks = Object.keys(Networks).map((Name) => ({
    Name,
    Driver: Name === 'lan' ? 'macvlan' : 'bridge',
  }))
  assert.deepEqual(aliasesOfContainer(container, networks, 'n1', Ports), [
    {
      Network: 'proxy',
      Node: 'n1',
      Names: ['traefik', 'sso.test', 'gate'],
      Addresses: ['172.30.0.200'],
      Ports,
    },
    { Network: 'other', Node: 'n1', Names: ['traefik', 'gate'], Ports },
  ])
})

test("a service's name and aliases become aliases on its overlay networks", () => {
  const Networks = [{ Target: 'public', Aliases: ['traefik'] }, { Target: 'host' }]
  assert.deepEqual(
    aliasesOfService({ Name: 's_traefik', TaskTemplate: { Networks } }, (id) => id, Ports),
    [{ Network: 'public', Names: ['s_traefik', 'traefik'], Ports }],
  )
})

test('with aliases, an entry point that Traefik did not publish becomes internal', () => {
  const args = ['--entrypoints.http.address=:8000', '--entrypoints.private.address=:9000']
  const base = {
    image: 'traefik:v3',
    args,
    env: {},
    constraints: [],
    serviceLabels: {},
    containerLabels: {},
  }
  const published = { target: 8000, published: 80, protocol: 'tcp', address: '' }
  for (const [ports, expected] of [
    [[published], ['80/tcp', '9000/tcp/internal']],
    [[], ['8000/tcp/internal', '9000/tcp/internal', '443/tcp/internal']],
  ] as const) {
    const { settings, innerPorts, errors } = translateTraefik(flagEntriesOf(args), {
      ...base,
      ports,
      hasAliases: true,
    })
    assert.deepEqual(settings.EntryPoints.map(formatEntryPort), expected)
    assert.deepEqual([innerPorts, errors], [{ web: 8000, private: 9000 }, []])
  }
})
