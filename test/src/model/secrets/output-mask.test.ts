import assert from 'node:assert/strict'
import { test } from 'node:test'
import { maskLastLine, OutputMask } from '#model/secrets/output-mask.ts'

for (const [variable, printed, masked] of [
  ['URL=postgres://app:horse@db', 'no route to postgres://app:horse@db', 'no route to ${URL}'],
  ['URL=postgres://app:horse@db', 'wrong password horse', 'wrong password ${URL}'],
  ['URL=postgres://app:a%2Fb@db', 'wrong password a/b', 'wrong password ${URL}'],
  ['URL=postgres://app:ab/cd@db/x', 'wrong password ab/cd', 'wrong password ${URL}'],
  ['URL=redis://:p@ssword@cache', 'wrong password p@ssword', 'wrong password ${URL}'],
  ['DB_PASS=a{{"{{"}}horse', 'wrong password a{{horse', 'wrong password ${DB_PASS}'],
  ['DSN=host=db password=horse', '{"password":"horse"}', '{"password":"${DSN}"}'],
  ['LOGIN=correct horse', 'GET /?p=correct%20horse', 'GET /?p=${LOGIN}'],
  ['LOGIN=say "horse"', '{"login":"say \\"horse\\""}', '{"login":"${LOGIN}"}'],
  ['DB_PASS=root', 'root was refused', '${DB_PASS} was refused'],
  ['PORT=8080', 'port 8080 is in use', 'port 8080 is in use'],
  ['PASSWORD=', 'no password', 'no password'],
] as const) {
  test(`with ${variable}, "${printed}" becomes "${masked}"`, () => {
    assert.equal(new OutputMask([variable]).apply(printed), masked)
  })
}

test('a secret is masked without its line end, and line by line', () => {
  const secrets = new Map([
    ['db', 'horse\r\n'],
    ['key', '{\n  "id": "first-line",\n  "token": "staple"\n}\n'],
  ])
  const masked = new OutputMask([], secrets).apply('horse, staple, {"id": "first-line",}')
  assert.equal(masked, '${secret db}, ${secret key}, {${secret key}}')
})

test('the longest value wins, so that no rest of it stays', () => {
  const mask = new OutputMask(['USER=correct', 'LOGIN=correct-horse'])
  assert.equal(mask.apply('correct-horse, correct'), '${LOGIN}, ${USER}')
})

test('a last line that was cut within a value keeps none of it', () => {
  const start = '.'.repeat(193)
  assert.equal(maskLastLine(`${start}correct`, ['PW=correct-horse']), `${start}\${PW}`)
})
