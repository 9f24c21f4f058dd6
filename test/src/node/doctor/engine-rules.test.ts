import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lacksEngineRules } from '#node/doctor/engine-rules.ts'

/** The rules of the built-in chains, by table. A listing of null fails. */
type Tables = Readonly<Record<string, string | null>>

function lacksRules(nft: Tables, legacy: Tables = {}): Promise<boolean> {
  const names = Object.keys(nft).map((name) => `table ip ${name}\n`)
  return lacksEngineRules(
    async (program, args) => {
      if (args[1] === 'tables') return { output: names.join(''), error: null }
      const output = (program === 'nft' ? nft : legacy)[args[3] ?? '']
      return { output: output ?? '', error: output === null ? 'spawn ENOENT' : null }
    },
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
