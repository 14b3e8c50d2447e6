"""Headless Chromium, driven as an operator would drive it."""
import os
import shutil

from consoles import wait_until
from selenium import webdriver
from selenium.common import JavascriptException, TimeoutException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

FLAGS = [
    "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync",
    "--disable-background-networking", "--disable-component-update", "--hide-scrollbars",
    "--disable-dev-shm-usage", "--no-proxy-server",
    # It can reach nothing but loopback.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


class Browser:
    def __init__(self):
        options = webdriver.ChromeOptions()
        # The headless shell loads pages twice as fast.
        options.binary_location = (shutil.which("chromium-headless-shell")
                                   or shutil.which("chromium"))
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        for flag in FLAGS + ["--no-sandbox"] * (os.geteuid() == 0):
            options.add_argument(flag)
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")),
                                       options=options)
        self.emulate()

    def emulate(self, width=1100, height=800, scheme="light"):
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {
            "features": [{"name": "prefers-color-scheme", "value": scheme}]})

    def open(self, url):
        self.driver.get(url)

    def script(self, code, *arguments):
        return self.driver.execute_script(code, *arguments)

    def element(self, selector):
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def texts(self, selector):
        """What the elements show, with each run of white space as one space."""
        found = self.script(
            "return [...document.querySelectorAll(arguments[0])].map(e => e.innerText)", selector)
        return [" ".join(text.split()) for text in found]

    def text(self, selector="main"):
        return self.texts(selector)[0]

    def exact_texts(self, selector):
        return self.script(
            "return [...document.querySelectorAll(arguments[0])].map(e => e.textContent)", selector)

    def wait_for(self, expression, *arguments):
        """Waits until a JavaScript expression is true, even if the page is replaced meanwhile."""
        def is_true():
            try:
                return self.script(f"return {expression}", *arguments)
            except (JavascriptException, TimeoutException):
                return False

        wait_until(is_true)

    def navigate(self, action):
        """Performs an action that loads a page, and waits for that page."""
        # Back can return to this very page. One that shows a draft then loads itself again.
        self.script("""
            window.isOld = true;
            onpageshow = () => window.isOld = !!document.querySelector('[data-draft]')""")
        action()
        self.wait_for("!window.isOld && document.readyState == 'complete'")

    def click(self, label, within=""):
        """Clicks the one link or button with this label, in a card that contains a text."""
        found = self.script("""
            const [label, within] = arguments;
            return [...document.querySelectorAll('a, button')].filter(e =>
                e.textContent.trim() == label &&
                (e.closest('.card') ?? document.body).textContent.includes(within))""",
            label, within)
        assert len(found) == 1, f"{len(found)} of {label!r} in: {self.text()}"
        self.navigate(found[0].click)

    def back(self):
        self.navigate(self.driver.back)

    def forward(self):
        self.navigate(self.driver.forward)

    def asks_before(self, action):
        """Whether the page objects to being left. The driver answers the question unseen."""
        self.script("""addEventListener('beforeunload',
                                        event => sessionStorage.asked = event.defaultPrevented)""")
        action()
        return self.script("const asked = sessionStorage.asked; sessionStorage.clear();"
                           "return JSON.parse(asked)")

    def press(self, *keys):
        webdriver.ActionChains(self.driver, duration=0).send_keys(*keys).perform()

    def find(self, message_id):
        self.navigate(lambda: self.element("[name=id]").send_keys(message_id, Keys.ENTER))

    def edit(self, field, old, new):
        """Selects a part of a text area and types over it."""
        self.script("""
            const [area, old] = arguments, start = area.value.indexOf(old);
            if (start < 0) throw new Error(`${old} is not in ${area.value}`);
            area.focus();
            area.setSelectionRange(start, start + old.length)""", self.element(f"#{field}"), old)
        self.press(new)

    def complaints(self):
        """What Chromium has logged since the last call, apart from the statuses of pages."""
        return [line["message"] for line in self.driver.get_log("browser")
                if line["source"] != "network"]

    def screenshot(self, path):
        self.driver.save_screenshot(str(path))

    def close(self):
        self.driver.quit()
