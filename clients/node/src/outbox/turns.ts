// Limits how far the program's own functions overlap, unless it has asked for concurrency or order.
//
// There are a few turns, which all rooms share. A call keeps its turn until it ends, or until the
// patience has run out. With ten turns and half a second, ten quick calls run at a time, and twenty
// slow ones after half a second.

import { settlesWithin } from '../timers.js';
import type { Lease } from './leases.js';
import type { Room } from './rooms.js';

export class Turns {
  /** How many turns each room has. */
  private readonly rooms = new Map<Room, number>();

  /** run() must not reject. */
  constructor(
    private free: number, private readonly patienceMs: number | undefined,
    private readonly run: (lease: Lease) => Promise<void>,
  ) {}

  /** Call it when the room may have messages that can start. */
  serve(room: Room): void {
    this.rooms.set(room, this.rooms.get(room) ?? 0);
    this.distribute();
  }

  private distribute(): void {
    while (this.free > 0) {
      const room = this.nextRoom();
      const lease = room?.waiting.shift();
      if (!room || !lease) return;
      void this.takeTurn(room, lease);
    }
  }

  /** It is the one with the fewest turns, so that a slow room cannot keep them all. */
  private nextRoom(): Room | undefined {
    const ready = [...this.rooms].filter(([room]) => room.waiting.length > 0 && room.freeTurns > 0);
    return ready.sort(([, first], [, second]) => first - second)[0]?.[0];
  }

  private async takeTurn(room: Room, lease: Lease): Promise<void> {
    this.lend(room, 1);
    room.joinTurns(lease);
    const running = this.run(lease).then(() => {
      room.inTurn.delete(lease);
      this.distribute();
    });
    await (this.patienceMs === undefined ? running : settlesWithin(this.patienceMs, running));
    this.lend(room, -1);
    this.distribute();
  }

  private lend(room: Room, turns: number): void {
    this.free -= turns;
    this.rooms.set(room, (this.rooms.get(room) ?? 0) + turns);
  }
}
