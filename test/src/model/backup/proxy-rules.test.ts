import assert from 'node:assert/strict'
import { test } from 'node:test'
import { classifyRequest } from '#model/backup/proxy-rules.ts'

const name = 'a1'.repeat(32)

/** Lists the methods that a worker may use on a path, each with its meaning. */
const permitted = (path: string): string =>
  ['GET', 'HEAD', 'POST', 'PUT', 'DELETE']
    .flatMap((method) => {
      const request = classifyRequest(method, path.replace('NAME', name), '100')
      return request === null ? [] : `${method}=${request.kind}`
    })
    .join(' ')

for (const [expected, paths] of Object.entries({
  'GET=list': ['/data/', '/index/', '/snapshots/', '/locks/', '/keys/'],
  'GET=read HEAD=read': ['/config', '/keys/NAME'],
  'GET=read HEAD=read POST=add': ['/data/NAME', '/index/NAME', '/snapshots/NAME'],
  'GET=read HEAD=read POST=add DELETE=unlock': ['/locks/NAME'],
  '': ['/', '/data/a1', '/../other/data/NAME', '/locks/NAME/../../config'],
})) {
  test(`${paths.join(', ')}: a worker may send ${expected || 'nothing'}`, () => {
    for (const path of paths) assert.equal(permitted(path), expected, path)
  })
}

test('an added file declares a length that restic could have written', () => {
  const maxBytes = { data: 2 ** 32, index: 2 ** 26, snapshots: 4096, locks: 4096 }
  for (const [type, max] of Object.entries(maxBytes)) {
    const accepted = [undefined, 'many', 32, 33, max, max + 1].filter(
      (length) => classifyRequest('POST', `/${type}/${name}`, length?.toString()) !== null,
    )
    assert.deepEqual(accepted, [33, max], type)
  }
})
