// Where pictures come from, and orders go. Both kinds call
//   told.about(facts), told.picture(picture)   what host_ui/web_ui/presenter.py makes
//   told.loaded(bytes)                         as long as it is on its way
//   told.gone(why)                             nothing comes any more; it goes on by itself if it can
// and have order(name, ...how), which is done to the cluster.

const SILENT_MS = 2500;
const AGAIN_MS = 1000;
const STUCK_S = 20; // on a slow phone, the story of a lesson takes long, too

/** The nodes live in this browser. */
export class Demo {
  constructor(told) {
    this.told = told;
    this.begin();
  }

  begin() {
    this.worker = new Worker("worker.js", { type: "module" });
    this.worker.onmessage = ({ data }) => {
      if (data.picture) {
        this.wait();
        this.told.picture(JSON.parse(data.picture));
      } else if (data.about) this.told.about(JSON.parse(data.about));
      else this.told.loaded(data.loaded);
    };
    this.worker.onerror = (error) => {
      this.told.gone(`The nodes have stopped: ${error.message || "this browser may be too old"}`);
    };
  }

  /** For the next picture. Only seconds in which this page is visible and runs count: in a hidden
   * or frozen tab, and while the computer sleeps, the worker stands still through no fault of the app. */
  wait(seconds = 0) {
    clearTimeout(this.silence);
    if (seconds >= STUCK_S) this.renew();
    else this.silence = setTimeout(() => this.wait(document.hidden ? 0 : seconds + 1), 1000);
  }

  /** An app can keep Python from everything else: then only a new one helps. */
  renew() {
    this.worker.terminate();
    this.told.gone("Your app blocked this page. The nodes start again.");
    this.begin();
  }

  order(...order) {
    this.worker.postMessage(order);
  }
}

/** A cluster behind `raftnow web`. */
export class Cluster {
  constructor(told) {
    this.told = told;
    this.begin();
  }

  begin() {
    this.socket = new WebSocket(new URL("socket", location.href.replace(/^http/, "ws")));
    this.wait();
    this.socket.onmessage = ({ data }) => {
      this.wait();
      const { about, picture } = JSON.parse(data);
      if (about) this.told.about(about);
      else this.told.picture(picture);
    };
    this.socket.onclose = ({ reason }) => this.lose(reason);
  }

  /** For the next picture, but not for long. */
  wait() {
    clearTimeout(this.silence);
    this.silence = setTimeout(() => this.lose(), SILENT_MS);
  }

  lose(reason) {
    clearTimeout(this.silence);
    this.socket.onclose = this.socket.onmessage = null;
    this.socket.close();
    this.told.gone(reason || "The computer where raftnow runs does not answer. This page goes on looking for it.");
    setTimeout(() => this.begin(), AGAIN_MS);
  }

  order(...order) {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(JSON.stringify(order));
  }
}
