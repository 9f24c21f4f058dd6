import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lacksEngineRules } from '#node/doctor/engine-rules.ts'

/** The rules of the built-in chains by table, and of others by `table/chain`. Null fails. */
type Tables = Readonly<Record<string, string | null>>

function lacksRules(
  nft: Tables,
  legacy: Tables = {},
  needs = { majorVersion: 20, hostPortCount: 0 },
): Promise<boolean | null> {
  const names = Object.keys(nft).map((name) => `table ip ${name}\n`)
  return lacksEngineRules(
    async (program, args) => {
      if (args[1] === 'tables') return { output: names.join(''), error: null }
      const key = args.at(-1) === 'DOCKER' ? `${args[3]}/DOCKER` : (args[3] ?? '')
      const output = (program === 'nft' ? nft : legacy)[key]
      return { output: output ?? '', error: output === null ? 'spawn ENOENT' : null }
    },
    needs,
    async () => Object.keys(legacy).join('\n'),
  )
}

const intact = { nat: 'fib daddr type local jump DOCKER', filter: 'jump DOCKER-USER' }

test('finds the rules in each backend', async () => {
  assert.equal(await lacksRules(intact), false)
  assert.equal(await lacksRules({ filter: '' }, { nat: '-j DOCKER', filter: '-j DOCKER' }), false)
  assert.equal(await lacksRules({ 'docker-bridges': '' }), false)
})

test('reports deleted tables and emptied chains, but not a backend that it cannot read', async () => {
  assert.equal(await lacksRules({ mesh: '' }), true)
  assert.equal(await lacksRules({ ...intact, filter: 'policy drop;' }), true)
  assert.equal(await lacksRules({}, { nat: '-P PREROUTING ACCEPT', filter: '-j DOCKER' }), true)
  assert.equal(await lacksRules({}, { nat: null, filter: null }), false)
})

test('reports a chain DOCKER with fewer rules than its host ports and its version need', async () => {
  const rule = '\t\ttcp dport 80 counter packets 0 bytes 0 accept\n'
  const lacks = (majorVersion: number, hostPortCount: number, nat: number, filter: number) => {
    const chains = { 'nat/DOCKER': rule.repeat(nat), 'filter/DOCKER': rule.repeat(filter) }
    return lacksRules({ ...intact, ...chains }, {}, { majorVersion, hostPortCount })
  }
  assert.deepEqual(
    await Promise.all([lacks(20, 0, 0, 0), lacks(20, 2, 2, 1), lacks(28, 0, 0, 1)]),
    [false, false, false],
  )
  assert.deepEqual(
    await Promise.all([lacks(20, 2, 1, 2), lacks(20, 1, 1, 0), lacks(28, 0, 1, 0)]),
    [true, true, true],
  )
})
