import type { ScenarioSuite } from '#test/e2e/engines/run-scenarios.ts'
import type { Scenario } from '#test/e2e/engines/scenario-context.ts'

const isLong = ({ longReason }: Scenario): boolean => longReason !== undefined

/** Returns the part of a suite that CI leaves out. A group stays whole, because its scenarios build on each other. */
export const longScenariosOf = ({
  concurrent,
  groups = {},
  exclusive,
}: ScenarioSuite): ScenarioSuite => ({
  concurrent: concurrent.filter(isLong),
  groups: Object.fromEntries(Object.entries(groups).filter(([, group]) => group.some(isLong))),
  exclusive: exclusive.filter(isLong),
})
