import assert from 'node:assert/strict'
import { test } from 'node:test'
import { chooseIngressUser, type IngressUser } from '#node/ingress-control/ingress-user.ts'

const packaged = { name: 'meshd-ingress', uid: 998, gid: 997 }

const choose = (ingressUser: string | null, accounts: readonly IngressUser[], isRoot = true) =>
  chooseIngressUser(
    { ingressUser, dataDir: '/var/lib/meshd' },
    {
      isRoot,
      find: async (key) => accounts.find(({ name, uid }) => [name, `${uid}`].includes(key)) ?? null,
    },
  )

test("the default is the package's account, or else always the same unused id", async () => {
  assert.deepEqual(await choose(null, [packaged]), packaged)
  const spare = (await choose(null, [])) ?? assert.fail()
  assert.ok(spare.uid > 60_000 && spare.gid === spare.uid)
  assert.deepEqual(await choose(null, []), spare)
  assert.notEqual((await choose(null, [{ ...spare, name: 'alice' }]))?.uid, spare.uid)
})

test('the setting names an account, an id, or root', async () => {
  assert.deepEqual(await choose('998', [packaged]), packaged)
  assert.deepEqual(await choose('5000', []), { name: null, uid: 5000, gid: 5000 })
  for (const root of ['root', '0']) assert.equal(await choose(root, [packaged]), null)
  await assert.rejects(choose('nosuch', []), /unknown-user/)
})

test('a daemon that is not root changes no user', async () => {
  assert.equal(await choose(null, [packaged], false), null)
})
