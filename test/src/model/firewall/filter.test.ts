import assert from 'node:assert/strict'
import { test } from 'node:test'
import { stateOf } from '#model/firewall/filter.ts'
import { isClosedByDockerUser, isRuledByUfw, parseIptables } from '#model/firewall/iptables.ts'
import { parseNftables } from '#model/firewall/nftables.ts'

const packet = { protocol: 'tcp', port: 80, device: 'eth0', address: '192.0.2.1' }

const ufwWith = (...rules: readonly string[]): string => `-P INPUT DROP
-A INPUT -j ufw-before-input
-A INPUT -m limit --limit 3/min -j LOG --log-prefix "[UFW BLOCK] "
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
${rules.map((rule) => `-A ufw-user-input ${rule}`).join('\n')}`

const web = '-p tcp -m tcp --dport 80'
for (const [state, ...rules] of [
  ['blocked', '-p tcp -m tcp --dport 22 -j ACCEPT'],
  ['blocked', '-p udp -m udp --dport 80 -j ACCEPT'],
  ['blocked', '-s 10.0.0.0/24 -j ACCEPT'],
  ['blocked', '-p tcp -m tcp ! --dport 80 -j ACCEPT'],
  ['blocked', '-g empty', '-j ACCEPT'],
  ['open', `${web} -m comment --comment "no -j DROP" -j ACCEPT`],
  ['open', '-i eth+ -p tcp -m multiport --dports 22,70:90 -j ACCEPT'],
  ['open', '-s 203.0.113.9/32 -j DROP', `-d 192.0.2.1/32 ${web} -j ACCEPT`],
  ['open', `${web} -m recent --update --seconds 30 --hitcount 6 -j REJECT`, `${web} -j ACCEPT`],
  ['open', '-p tcp -m tcp ! --tcp-flags FIN,SYN,RST,ACK SYN -j DROP', '-j ACCEPT'],
  ['restricted', `-s 10.0.0.0/24 ${web} -j ACCEPT`],
  ['restricted', `-i wg0 ${web} -j ACCEPT`],
  ['restricted', `! -s 10.0.0.0/24 ${web} -j DROP`, '-j ACCEPT'],
  ['unknown', '-m mark --mark 0x1 -j ACCEPT'],
  ['unknown', '-m socket -j ACCEPT'],
]) {
  test(`iptables: port 80 is ${state} after ${rules.join(', ')}`, () => {
    assert.equal(stateOf(parseIptables(ufwWith(...rules)), packet), state)
  })
}

test('ufw does not decide behind a rule that rejects everything', () => {
  assert.equal(isRuledByUfw(ufwWith()), true)
  assert.equal(isRuledByUfw(`-A INPUT -j REJECT\n${ufwWith()}`), false)
})

const field = (protocol: string, name: string) => ({ payload: { protocol, field: name } })
const match = (left: object, right: unknown) => ({ match: { op: '==', left, right } })
const dport = field('tcp', 'dport')
const accept = { accept: null }
const toZone = { goto: { target: 'zone' } }

for (const [state, name, ...expr] of [
  ['blocked', 'another port', match(dport, 22), accept],
  ['blocked', 'UDP', match(field('udp', 'dport'), 80), accept],
  ['blocked', 'known connections', match({ ct: { key: 'state' } }, ['established']), accept],
  ['open', 'a named set', match(dport, '@web'), { counter: {} }, accept],
  ['open', 'a verdict map', { vmap: { key: dport, data: { set: [[80, accept]] } } }],
  ['open', 'the zone of the interface', match({ meta: { key: 'iifname' } }, 'eth0'), toZone],
  ['restricted', 'the zone of a source', match(field('ip', 'saddr'), '10.0.0.2'), toZone],
  ['unknown', 'a mark', match({ meta: { key: 'mark' } }, 1), accept],
] as const) {
  test(`nftables: port 80 is ${state} after a rule with ${name}`, () => {
    const nftables = [
      { chain: { name: 'input', policy: 'drop' } },
      { set: { name: 'web', elem: [22, { range: [70, 90] }] } },
      { rule: { chain: 'input', expr } },
      { rule: { chain: 'zone', expr: [match(dport, 80), accept] } },
    ]
    const filter = parseNftables(JSON.stringify({ nftables }), 'input')
    assert.equal(filter && stateOf(filter, packet), state)
  })
}

const tcp = '-p tcp -m tcp'
for (const [isClosed, ...rules] of [
  [false, '-j RETURN'],
  [true, '-i eth0 -p tcp -m conntrack --ctorigdstport 8080 --ctdir ORIGINAL -j DROP'],
  [false, '-i eth0 -p tcp -m conntrack --ctorigdstport 5432 -j DROP'],
  [true, `${tcp} --dport 80 -j DROP`],
  [false, `${tcp} --dport 8080 -j DROP`],
  [true, '! -s 10.0.0.0/24 -i eth0 -j DROP'],
  [true, '-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT', '-i eth0 -o docker0 -j DROP'],
  [false, `${tcp} --dport 80 -j RETURN`, '-i eth0 -j DROP'],
  [
    true,
    '-s 10.0.0.0/8 -j RETURN',
    `-d 172.16.0.0/12 ${tcp} --tcp-flags FIN,SYN,RST,ACK SYN -j DROP`,
  ],
  [true, '-m geoip ! --source-country DE -j DROP'],
  [false, '-m set --match-set banned src -j DROP'],
  [false, `-d 169.254.169.254/32 ${tcp} --dport 80 -j REJECT`],
  [false, '-i docker0 -o eth0 -j DROP'],
] as const) {
  test(`DOCKER-USER ${isClosed ? 'closes' : 'leaves'} 8080:80 after ${rules.join(', ')}`, () => {
    const listing = ['-P INPUT DROP', ...rules.map((it) => `-A DOCKER-USER ${it}`)].join('\n')
    assert.equal(
      isClosedByDockerUser(parseIptables(listing), { ...packet, port: 8080 }, 80),
      isClosed,
    )
  })
}
