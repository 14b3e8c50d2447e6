// Compares two jobs in alternating rounds, so that a busy machine slows both alike.
'use strict';

/** @param {number[]} values */
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/**
 * Returns the median rate of each side, formatted, and the median of their ratios.
 * @param {number} rounds
 * @param {() => Promise<number>} ours returns its rate
 * @param {() => Promise<number>} theirs
 * @returns {Promise<string[]>}
 */
exports.alternate = async (rounds, ours, theirs) => {
  const rates = [[], []];
  for (let round = 0; round < rounds; round++) {
    for (const side of round % 2 ? [0, 1] : [1, 0]) rates[side].push(await [ours, theirs][side]());
  }
  const ratio = median(rates[0].map((rate, round) => rate / rates[1][round]));
  const cells = rates.map((each) => Math.round(median(each)).toLocaleString('en-US'));
  return [...cells, ratio.toFixed(2)];
};

/**
 * Returns the messages per second of a job.
 * @param {number} messages
 * @param {() => Promise<unknown>} job
 */
exports.rateOf = async (messages, job) => {
  const started = performance.now();
  await job();
  return messages * 1000 / (performance.now() - started);
};
