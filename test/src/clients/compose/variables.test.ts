// The expected values are those of Compose 5.5 and, under `isSwarmCompatible`, of docker stack 28.2.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { assertMessages, load, serviceOf, withService, type CaseOptions } from './fixture.ts'

const swarm = { isSwarmCompatible: true }

const readValue = (text: string, options: CaseOptions) =>
  load(withService(`user: '${text}'`), options)

const labelsOf = (text: string) => serviceOf(load(withService(text), { env: { X: 'x' } }))['labels']

describe('interpolation', () => {
  // The text, the variables, Compose's result, and that of docker stack if it has another.
  const cases: [string, Record<string, string>, string, string?][] = [
    ['5$ each ^a$', {}, '5$ each ^a$'],
    ['$1 $(x)', {}, '$1 $(x)'],
    ['$$A $A ${A}', { A: '1' }, '$A 1 1'],
    ['${A:?must-be-set}', { A: '1' }, '1', 'be-set'],
    ['$A-b', { A: '1' }, '1-b', '1'],
    ['${A-x:-y}', {}, 'x:-y', 'y'],
    ['${A:-{"k":1}}', { A: '1' }, '1', '1}'],
    ['${A:-a}b}', { A: '1' }, '1b}'],
    ['${A:-x}-{{.Node.ID}}', {}, 'x-{{.Node.ID}}'],
    ['${A:-${B:?need}}', { A: '1' }, '1', '1}'],
    ['${A:-$B}', { B: 'b' }, 'b', '$B'],
    ['${A:-$$x}', {}, '$x', '$$x'],
    ['${A:-d} ${A-d}.', { A: '' }, 'd .'],
    ['${A:+r} ${A+s} ${B+t}.', { A: '' }, ' s .'],
    ['${D:-${E:-f}}', {}, 'f', '${E:-f}'],
  ]
  for (const [text, env, expected, inSwarm] of cases) {
    test(`${text} with ${JSON.stringify(env)}`, () => {
      const loaded = readValue(text, { env })
      assert.equal(serviceOf(loaded)['user'], expected)
      const warning = /^1\.yml:4: services\.a\.user: docker stack substitutes/
      assertMessages(loaded.warnings(), ...(inSwarm === undefined ? [] : [warning]))
      assert.equal(serviceOf(readValue(text, { env, ...swarm }))['user'], inSwarm ?? expected)
    })
  }

  test('a required variable and a malformed expression are errors', () => {
    assertMessages(
      readValue('${A:?must-be-set}', {}).errors(),
      /^1\.yml:4: .* A has no value: must-be-set$/,
    )
    assertMessages(readValue('${A', {}).errors(), /is not closed/)
    assertMessages(readValue('${A/x/y}', {}).errors(), /expected \$\{NAME\}/)
    assertMessages(
      readValue(`${'${A:-'.repeat(50)}${'}'.repeat(50)}`, {}).errors(),
      /nested more than/,
    )
  })

  test('an unset variable gets a warning, also in a default', () => {
    assertMessages(readValue('${A:-$2y$05$abc}', {}).warnings(), /abc is not set/, /differently/)
  })

  test('keys are not interpolated, except in a list', () => {
    assert.deepEqual(labelsOf('labels:\n  a.${X}: v'), { 'a.${X}': 'v' })
    assert.deepEqual(labelsOf('labels:\n  - a.${X}=v'), { 'a.x': 'v' })
  })

  test('.env is that of the first file, below the shell, and is not read for docker stack', () => {
    const others = { '.env': 'A=file\nB=file\n', 'other.env': 'A=other' }
    const options = { others, env: { B: 'shell' } }
    const loaded = readValue('$A $B', options)
    assert.equal(serviceOf(loaded)['user'], 'file shell')
    assertMessages(loaded.warnings(), /^\.env: .*does not read/)
    assert.equal(serviceOf(readValue('$A $B', { ...options, ...swarm }))['user'], ' shell')
    assert.equal(
      serviceOf(readValue('$A', { others, envFiles: ['../p/other.env'] }))['user'],
      'other',
    )
  })

  test('the project has the given name, or else that of the file or of its folder', () => {
    const file = withService('user: $COMPOSE_PROJECT_NAME', 'name: ${N:-Shop}')
    assert.equal(serviceOf(load(file))['user'], 's')
    assert.equal(serviceOf(load(file, { name: undefined }))['user'], 'shop')
    assert.equal(load(withService(''), { name: undefined }).project?.name, 'p')
  })
})

const readVariables = (text: string, options: CaseOptions = {}, keys = 'env_file: e') =>
  load(withService(keys), { ...options, others: { e: text, ...options.others } })

describe('env files', () => {
  const cases: [string, Record<string, string>, Record<string, string>?][] = [
    ['A="x y" # c', { A: 'x y' }, { A: '"x y" # c' }],
    ['\uFEFF# c\r\n\r\n  A=x#y\r\n', { A: 'x#y' }],
    ['export B=1', { B: '1' }],
    ['B: 1', { B: '1' }],
    [String.raw`A="a\tb"`, { A: 'a\tb' }, { A: String.raw`"a\tb"` }],
    [String.raw`A='a\nb'`, { A: String.raw`a\nb` }, { A: String.raw`'a\nb'` }],
    [String.raw`A=a\nb`, { A: String.raw`a\nb` }],
    ['A="a\nb"', { A: 'a\nb' }, { A: '"a' }],
    ['A=1\nB=${A}', { A: '1', B: '1' }, { A: '1', B: '${A}' }],
    ['A=pa$sword', { A: 'pa' }, { A: 'pa$sword' }],
  ]
  for (const [text, expected, inSwarm] of cases) {
    test(JSON.stringify(text), () => {
      const loaded = readVariables(text)
      assert.deepEqual(serviceOf(loaded)['environment'], expected)
      assertMessages(
        loaded.warnings(),
        ...(inSwarm === undefined ? [] : [/^e:\d: [AB]: .*as written/]),
      )
      assert.doesNotMatch(loaded.warnings().join(), /sword/)
      assert.deepEqual(serviceOf(readVariables(text, swarm))['environment'], inSwarm ?? expected)
    })
  }

  test('a line that only docker stack accepts keeps its meaning', () => {
    const loaded = readVariables('A="open\nB=${')
    assert.deepEqual(serviceOf(loaded)['environment'], { A: '"open', B: '${' })
    assertMessages(loaded.warnings(), /^e:1: A: Compose rejects/, /^e:2: B: Compose rejects/)
    assertMessages(readVariables('A=1\nnot a line').errors(), /^e:2: expected NAME=value/)
  })

  test("a value refers to the shell's variable, then the service's, then that of an earlier file", () => {
    const options = { others: { first: 'A=1\nC=2' }, env: { C: 'shell' } }
    const loaded = readVariables(
      'B=$A $C $D',
      options,
      'env_file: [first, e]\nenvironment: [D=own]',
    )
    assert.deepEqual(serviceOf(loaded)['environment'], {
      A: '1',
      B: '1 shell own',
      C: '2',
      D: 'own',
    })
  })

  test('format raw takes values as written, and a name alone from the shell', () => {
    const loaded = readVariables(
      'A="$x"\nC\nD',
      { env: { C: 'c' } },
      'env_file: [{path: e, format: raw}]',
    )
    assert.deepEqual(serviceOf(loaded)['environment'], { A: '"$x"', C: 'c' })
    assertMessages(loaded.warnings())
  })

  test('a name alone in environment hides the value of the file', () => {
    assert.deepEqual(
      serviceOf(readVariables('U=1', {}, 'env_file: e\nenvironment: [U]'))['environment'],
      {
        U: null,
      },
    )
  })

  test("an empty value stays empty, while docker stack takes the shell's", () => {
    const env = { A: 'shell', B: 'shell' }
    const keys = 'env_file: e\nenvironment: {B: ""}'
    const loaded = readVariables('A=', { env }, keys)
    assert.deepEqual(serviceOf(loaded)['environment'], { A: '', B: '' })
    assertMessages(loaded.warnings(), /^1\.yml:5: .*A is empty/, /^1\.yml:5: .*B is empty/)
    assert.deepEqual(serviceOf(readVariables('A=', { env, ...swarm }, keys))['environment'], env)
  })

  test('a missing file is an error unless it is optional', () => {
    assertMessages(
      readVariables('', {}, 'env_file: gone').errors(),
      /^1\.yml:4: services\.a\.env_file: cannot read \/p\/gone/,
    )
    assertMessages(readVariables('', {}, 'env_file: [{path: gone, required: false}]').errors())
  })
})
